//! Reads the log for Raft.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use futures_util::{Stream, TryStreamExt, stream};
use openraft::{OptionalSend, RaftLogReader};

use super::shared::SharedLog;
use crate::raft_types::{Entry, TypeConfig, Vote};

/// Limit on the entries in one message to a follower, in bytes. A larger single entry is sent alone. An interrupted message is
/// sent again from its start, so it must pass between two outages of a slow link. This is a second at 1 Mbit/s.
const REPLICATION_MAX_BYTES: u64 = 128 << 10;
/// Number of entries that are copied at a time for `apply`.
const APPLY_CHUNK_ENTRIES: u64 = 256;

#[derive(Clone)]
pub(crate) struct LogReader {
    pub(super) log: SharedLog,
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        self.log.lock().tail.range(start, end)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.log.lock().tail.limited(start, end, REPLICATION_MAX_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.lock().vote)
    }

    /// Copies a few entries at a time, so that applying a long log neither blocks the lock nor needs much memory. Raft
    /// reads only committed entries this way, so they do not change in between.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let log = self.log.clone();
        let chunks = stream::try_unfold(start, move |at| {
            let chunk = log.lock().tail.range(at, end.min(at.saturating_add(APPLY_CHUNK_ENTRIES)));
            std::future::ready(chunk.map(|chunk| {
                let next = chunk.last()?.log_id.index() + 1;
                Some((stream::iter(chunk.into_iter().map(Ok)), next))
            }))
        });
        Box::pin(chunks.try_flatten())
    }
}

/// Returns the first index of a range and the index after its end.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
