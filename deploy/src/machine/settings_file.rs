//! Edits the settings file of a service, and keeps the operator's lines and comments.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use kenger_types::parse;
use toml_edit::{Array, DocumentMut, Value};

use super::layout::{Access, Layout, Service};
use super::network::{self, CLOSED, Ports};
use crate::{CommandError, Result};

pub struct SettingsFile {
    service: Service,
    document: DocumentMut,
    /// `None` if the file does not exist yet.
    saved: Option<String>,
}

impl SettingsFile {
    pub fn open(layout: &Layout, service: Service) -> Result<Self> {
        let path = layout.settings(service);
        let text = path.exists().then(|| parse::read_text(&path)).transpose()?;
        let document: DocumentMut =
            text.as_deref().unwrap_or_default().parse().map_err(|error: toml_edit::TomlError| {
                let offset = error.span().unwrap_or_default().start;
                let error = parse::syntax_error(text.as_deref().unwrap_or_default(), offset, error.message());
                CommandError::Usage(format!("{}: {error}", path.display()))
            })?;
        Ok(Self { service, saved: text.map(|_| document.to_string()), document })
    }

    pub fn is_new(&self) -> bool {
        self.saved.is_none()
    }

    pub fn has(&self, key: &str) -> bool {
        self.document.contains_key(key)
    }

    /// Returns the value of a setting, or the first one of a list.
    pub fn get(&self, key: &str) -> Option<&str> {
        let item = self.document.get(key)?;
        item.as_str().or_else(|| item.as_array()?.get(0)?.as_str())
    }

    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        let mut value = value.into();
        if let Some(old) = self.document.get(key).and_then(|item| item.as_value()) {
            *value.decor_mut() = old.decor().clone();
        }
        self.document[key] = value.into();
    }

    pub fn set_path(&mut self, key: &str, path: &Path) {
        self.set(key, &*path.to_string_lossy());
    }

    /// Appends the items that the list lacks. A value that the operator has written as one string stays.
    pub fn extend_list(&mut self, key: &str, items: impl Iterator<Item = String>) {
        let Some(list) = self.document.entry(key).or_insert(Array::new().into()).as_array_mut() else {
            return;
        };
        for item in items {
            if !list.iter().any(|listed| listed.as_str() == Some(&item)) {
                list.push(item);
            }
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.document.remove(key);
    }

    /// Returns a member's ports.
    pub fn ports(&self) -> Ports {
        let api = self.get("listen_api").and_then(|address| address.parse::<SocketAddr>().ok());
        Ports { api: api.map_or(Ports::DEFAULT_BASE, |address| address.port()) }
    }

    /// Makes a member reachable at the address.
    pub fn listen_at(&mut self, address: IpAddr, ports: Ports) {
        self.set("listen_api", network::listen_address(address, ports.api).to_string());
        self.set("listen_peer", network::listen_address(address, ports.peer()).to_string());
        if address != CLOSED {
            self.set("advertise", address.to_string());
        }
    }

    /// Writes the file, and returns whether it has changed.
    pub fn save(self, layout: &Layout) -> Result<bool> {
        let text = self.document.to_string();
        if self.saved.as_ref() == Some(&text) {
            return Ok(false);
        }

        let header = match (self.is_new(), self.service) {
            (false, _) => "",
            (true, Service::Member) => "# `kenger serve --help` lists all settings.\n",
            (true, Service::Gateway) => "# `kenger gateway --help` lists all settings.\n",
        };
        layout.write(
            &layout.settings(self.service),
            &format!("{header}{text}"),
            Access::Service(self.service),
        )?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_operators_lines_and_stays_above_tables() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::Directory(directory.path().to_owned());
        let path = layout.settings(Service::Member);
        let text =
            "\u{feff}# mine\r\nlisten_api = \"127.0.0.1:6000\" # api\r\n\r\n[[tokens]]\r\nname = \"ci\"\r\n";
        std::fs::write(&path, text).unwrap();

        let edit = || {
            let mut file = SettingsFile::open(&layout, Service::Member).unwrap();
            file.listen_at([192, 0, 2, 1].into(), file.ports());
            file.save(&layout).unwrap()
        };
        assert_eq!((edit(), edit()), (true, false));
        assert_eq!(
            std::fs::read_to_string(path).unwrap(),
            "# mine\nlisten_api = \"0.0.0.0:6000\" # api\nlisten_peer = \"0.0.0.0:6001\"\nadvertise = \"192.0.2.1\"\n\n\
             [[tokens]]\nname = \"ci\"\n"
        );
    }
}
