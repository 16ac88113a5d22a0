//! Writes and reads backup files.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kenger_state::{State, since};
use kenger_types::{ClusterId, MemberId, Revision};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::Kind;
use crate::env::{Disk, Env};
use crate::storage::files::{BUFFER_BYTES, FileReader, FileWriter, replace_file_with};
use crate::storage::state_file::{self, Head};

/// Describes a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupHead {
    pub(crate) cluster: ClusterId,
    /// The member that wrote it.
    pub(crate) member: MemberId,
    /// Milliseconds since 1970.
    pub(crate) written_at_ms: u64,
    /// The release of that member.
    #[serde(with = "since::v2")]
    pub(crate) release: String,
}

impl BackupHead {
    pub(crate) fn new(env: &Env, cluster: ClusterId, member: MemberId) -> Self {
        let release = env!("CARGO_PKG_VERSION").to_owned();
        Self { cluster, member, written_at_ms: env.unix_ms(), release }
    }
}

impl Head for BackupHead {
    const KIND: Kind = Kind::BackupHead;
}

/// A state at one revision, ready to be written to a file.
#[derive(Debug, Clone)]
pub struct Backup {
    head: BackupHead,
    pub(super) state: Arc<State>,
}

impl Backup {
    pub(crate) fn new(head: BackupHead, state: Arc<State>) -> Self {
        Self { head, state }
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.head.cluster
    }

    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    /// Returns the length of the file. Takes as long as writing it to memory.
    ///
    /// # Errors
    /// The state is too large.
    pub fn bytes(&self) -> io::Result<u64> {
        state_file::bytes(&self.head, &self.state)
    }

    /// Writes the file in small pieces, so `writer` should have a buffer. Blocks.
    ///
    /// # Errors
    /// Those of `writer`.
    pub fn write_to(&self, writer: &mut dyn Write) -> io::Result<()> {
        state_file::write(&self.head, &self.state, writer).map(drop)
    }

    /// Writes the file `path` durably. It is called `temporary` until it is complete.
    pub(super) fn write_file(&self, disk: &dyn Disk, temporary: &Path, path: &Path) -> io::Result<()> {
        replace_file_with(disk, temporary, path, |file| {
            let mut writer = BufWriter::with_capacity(BUFFER_BYTES, FileWriter::new(file));
            self.write_to(&mut writer)?;
            writer.flush()
        })
    }
}

/// A backup file cannot be used.
#[derive(Debug, Error)]
#[error("the backup {path}: {reason}")]
pub struct BackupError {
    pub path: PathBuf,
    pub reason: String,
}

/// A backup file whose checksums are right.
#[derive(Clone)]
pub struct BackupFile {
    bytes: u64,
    head: BackupHead,
    state: State,
}

impl BackupFile {
    /// Reads a file and checks it completely. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, is no backup, or was written by a newer release.
    pub fn read(env: &Env, path: &Path) -> Result<Self, BackupError> {
        Self::read_from(&*env.disk_io().disk, path)
            .map_err(|error| BackupError { path: path.to_owned(), reason: reason(&error) })
    }

    pub(super) fn read_from(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        if disk.is_directory(path) {
            return Err(io::Error::from(io::ErrorKind::IsADirectory));
        }
        let file = disk.open(path)?;
        let bytes = file.bytes()?;
        let reader = || BufReader::with_capacity(BUFFER_BYTES, FileReader::new(&file));
        state_file::check::<BackupHead>(reader(), bytes)?;
        let (head, state) = state_file::read(reader(), bytes)?;
        Ok(Self { bytes, head, state })
    }

    /// Returns the cluster that the state belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.head.cluster
    }

    /// Returns the member that has written the file.
    pub fn member(&self) -> MemberId {
        self.head.member
    }

    /// Returns the time at which the file was written, in milliseconds since 1970.
    pub fn written_at_ms(&self) -> u64 {
        self.head.written_at_ms
    }

    /// Returns the release that has written the file.
    pub fn release(&self) -> &str {
        &self.head.release
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    pub(crate) fn into_state(self) -> State {
        self.state
    }

    /// Returns the same backup for a new cluster that also replaces these clusters.
    pub(super) fn replacing(self, clusters: Vec<ClusterId>) -> Backup {
        let Self { head, mut state, .. } = self;
        state.add_replaced_clusters(clusters);
        Backup { head, state: Arc::new(state) }
    }
}

/// Returns a short name for a data directory that stays the same across releases, for use in file names.
pub fn directory_key(data_dir: &Path) -> String {
    format!("{:08x}", crc32c::crc32c(data_dir.as_os_str().as_encoded_bytes()))
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
            format!("it is corrupt or incomplete, or not a Kenger backup ({error}); use another one")
        }
        _ => error.to_string(),
    }
}

/// Returns a sample for the golden files.
#[cfg(test)]
pub(crate) fn sample() -> crate::codec::tests::golden::Sample {
    let head = BackupHead {
        cluster: ClusterId(6 << 90),
        member: MemberId(2),
        written_at_ms: 1_700_000_000_123,
        release: "0.2.0".to_owned(),
    };
    crate::codec::tests::golden::Sample::new("backup_head", Kind::BackupHead, &head)
}
