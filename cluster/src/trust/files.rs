//! The public files from which operators and local clients learn the cluster's CAs.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kenger_tls::Authority;

use crate::env::Disk;
use crate::storage::files::replace_file_with;

/// The file in the data directory with one pin per line, the newest first.
pub const PIN_FILE: &str = "pin";
const CERTIFICATES_FILE: &str = "ca.pem";

/// Replaces each file atomically if it differs.
pub(crate) fn publish(disk: &dyn Disk, directory: &Path, authorities: &[Arc<Authority>]) -> io::Result<()> {
    let newest_first = || authorities.iter().rev();
    let certificates: String = newest_first().map(|authority| authority.pem()).collect();
    let pins: String = newest_first().map(|authority| format!("{}\n", authority.pin())).collect();

    for (name, content) in [(CERTIFICATES_FILE, certificates), (PIN_FILE, pins)] {
        let path = directory.join(name);
        if disk.read(&path).is_ok_and(|stored| stored == content.as_bytes()) {
            continue;
        }

        let temporary = directory.join(format!("{name}.new"));
        replace_file_with(disk, &temporary, &path, |file| {
            file.write_all_at(content.as_bytes(), 0)?;
            disk.make_public(&temporary)
        })?;
    }
    Ok(())
}
