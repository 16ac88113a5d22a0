//! The engine's record of the current snapshot.

use kenger_state::Schema;
use serde::{Deserialize, Serialize};

use crate::raft_types::LogId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotPointer {
    pub(in crate::storage) file_name: String,
    pub(super) length_bytes: u64,
    pub(super) last_log_id: Option<LogId>,
    /// The schema that is needed to read the file. Releases that do not know it cannot read the pointer either.
    #[serde(with = "kenger_state::since::v2")]
    pub(super) schema: Schema,
}

impl SnapshotPointer {
    /// Returns the last entry that the snapshot includes.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.last_log_id
    }
}

/// Samples for the golden files.
#[cfg(test)]
pub(crate) fn samples() -> [crate::codec::tests::golden::Sample; 10] {
    use crate::codec::Kind;
    use crate::codec::tests::golden::{Sample, log_id};

    [
        Schema::V1,
        Schema::V2,
        Schema::V3,
        Schema::V4,
        Schema::V5,
        Schema::V6,
        Schema::V7,
        Schema::V8,
        Schema::V9,
        Schema::V10,
    ]
    .map(|schema| {
        let pointer = SnapshotPointer {
            file_name: "snap-9-1000-0badcafe".into(),
            length_bytes: 123_456,
            last_log_id: Some(log_id(9, 3, 1_000)),
            schema,
        };
        Sample::new("snapshot_pointer", Kind::SnapshotPointer, &pointer)
    })
}
