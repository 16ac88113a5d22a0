//! Installs the units of member and gateway.

use std::fs;
use std::path::Path;

use kenger_deploy::Result;
use kenger_deploy::machine::layout::{Access, Layout, Service, failed};
use kenger_deploy::machine::systemd::{
    PACKAGED_PROGRAM, UNIT_DIRECTORY, create_user, install_defaults, is_packaged, program, quote, systemctl,
    unit,
};

/// Creates the user of a service, and its unit unless the package has it.
pub(super) async fn install(service: Service) -> Result<()> {
    create_user(service.user(), &format!("Kenger {}", service.name())).await?;

    let name = unit(service);
    let program = program()?;
    let path = Path::new(UNIT_DIRECTORY).join(&name);
    if is_packaged()? {
        return Ok(());
    }
    install_defaults()?;
    if fs::symlink_metadata(&path).is_ok() {
        return if service == Service::Gateway { add_fd_store(&path).await } else { Ok(()) };
    }

    let template = match service {
        Service::Member => include_str!("units/kenger-member.service"),
        Service::Gateway => include_str!("units/kenger-gateway.service"),
    };
    Layout::System.write(&path, &template.replace(PACKAGED_PROGRAM, &quote(&program)), Access::Everyone)?;
    systemctl(&["daemon-reload"]).await
}

/// Updates the gateway's unit as release 0.4 has written it. A link, such as that of a masked unit, stays.
async fn add_fd_store(path: &Path) -> Result<()> {
    if !path.is_symlink()
        && let Some(text) = with_fd_store(&fs::read_to_string(path).map_err(failed(path))?)
    {
        Layout::System.write(path, &text, Access::Unchanged)?;
        systemctl(&["daemon-reload"]).await?;
    }
    Ok(())
}

/// Returns `None` if the unit has one of the settings already.
fn with_fd_store(unit: &str) -> Option<String> {
    let is_missing = !unit.contains("FileDescriptorStoreMax=") && !unit.contains("NotifyAccess=");
    is_missing.then(|| {
        unit.replacen("[Service]\n", "[Service]\nFileDescriptorStoreMax=4096\nNotifyAccess=all\n", 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_unit_gets_the_fd_store_and_an_operators_setting_stays() {
        let updated = with_fd_store("[Unit]\n[Service]\nType=notify\n").unwrap();
        let current = include_str!("units/kenger-gateway.service");
        assert_eq!(updated.lines().filter(|line| current.lines().any(|other| other == *line)).count(), 5);

        for unit in [&updated, current, "[Service]\nFileDescriptorStoreMax=0\n"] {
            assert_eq!(with_fd_store(unit), None);
        }
    }
}
