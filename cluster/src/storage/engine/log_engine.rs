//! The interface of a storage engine.

use std::io;

use kenger_state::Schema;

/// A value that an engine keeps beside the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MetaKey {
    /// Raft's vote.
    Vote,
    /// The id of the last log entry that was known to be committed.
    Committed,
    /// The id of the last purged log entry.
    Purged,
    /// Name and length of the current snapshot file.
    Snapshot,
    /// The number of times that the store was opened.
    Opens,
    /// The number of syncs of the engine.
    Syncs,
    /// Starts and positions of the other members' data directories.
    Peers,
}

impl MetaKey {
    /// Returns the key in the engine. It must never change.
    pub(super) const fn name(self) -> &'static str {
        match self {
            MetaKey::Vote => "vote",
            MetaKey::Committed => "committed",
            MetaKey::Purged => "purged",
            MetaKey::Snapshot => "snapshot",
            MetaKey::Opens => "opens",
            MetaKey::Syncs => "syncs",
            MetaKey::Peers => "peers",
        }
    }
}

#[derive(Debug)]
pub(crate) enum EngineOpenError {
    /// A problem of the machine, for instance permissions, a full disk or a lock. Another try may succeed.
    Environment(String),
    /// The stored data is damaged.
    Damaged(String),
}

/// An error of the operating system says nothing about the data.
impl From<io::Error> for EngineOpenError {
    fn from(error: io::Error) -> Self {
        let text = error.to_string();
        if error.raw_os_error().is_some() { Self::Environment(text) } else { Self::Damaged(text) }
    }
}

/// Limit on the size of a value beside the log, in bytes.
pub(crate) const META_MAX_BYTES: usize = 4 << 10;

/// A storage engine for the Raft log. One thread owns it.
///
/// Operations become durable when [`LogEngine::sync`] returns. After a crash the engine has the effect of a prefix of
/// the operations, which includes at least everything before the last sync. After an error the engine must not be
/// used again.
pub(crate) trait LogEngine: Send {
    /// Allows the layouts of `schema`, because releases that do not know it no longer open the directory.
    fn allow(&mut self, _schema: Schema) {}

    /// Adds entries with consecutive indexes from `first` on.
    fn append(&mut self, first: u64, entries: &[Vec<u8>]) -> io::Result<()>;

    /// Makes all earlier operations durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Removes all entries after `index` (`None`: all entries), starting with the last one.
    fn truncate_after(&mut self, index: Option<u64>) -> io::Result<()>;

    /// Removes entries up to and including `index`, starting with the first one, but only about `max_entries` of
    /// them. Returns whether it has finished. Entries that are stored together with a later one remain.
    fn purge(&mut self, index: u64, max_entries: usize) -> io::Result<bool>;

    /// Calls `visit` with each entry from `first` on, in order.
    fn read(&self, first: u64, visit: &mut dyn FnMut(u64, Vec<u8>) -> io::Result<()>) -> io::Result<()>;

    /// Returns the first and the last index.
    fn bounds(&self) -> io::Result<Option<(u64, u64)>>;

    /// Sets a value beside the log, of at most [`META_MAX_BYTES`].
    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> io::Result<()>;

    fn get_meta(&self, key: MetaKey) -> io::Result<Option<Vec<u8>>>;
}
