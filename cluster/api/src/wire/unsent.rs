//! Bounds the memory of large responses that clients have not read yet.
//!
//! Rejecting new requests would let stalled readers lock out all others. So those that have stalled longest are disconnected.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Bytes;
use kenger_cluster::connections::Activity;
use kenger_types::log::THROTTLED;
use parking_lot::{Mutex, MutexGuard};

/// A single response may be larger.
pub(crate) const UNSENT_MAX_BYTES: usize = 256 << 20;

pub(crate) struct Unsent {
    max_bytes: usize,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    bytes: usize,
    /// By address, so that a buffer counts once however many readers share it.
    buffers: HashMap<usize, Buffer>,
}

struct Buffer {
    bytes: usize,
    readers: Vec<Arc<Activity>>,
}

/// One reader's reference to a buffer.
struct Counted {
    data: Bytes,
    reader: Arc<Activity>,
    unsent: Arc<Unsent>,
}

impl Unsent {
    pub(crate) fn new(max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, held: Mutex::default() })
    }

    /// Counts `data` until the result and all of its slices are dropped.
    pub(super) fn count(self: &Arc<Self>, data: Bytes, reader: &Arc<Activity>) -> Bytes {
        let address = data.as_ptr().addr();
        let mut held = self.held();
        if !held.buffers.contains_key(&address) {
            held.make_room(self.max_bytes.saturating_sub(data.len()));
            held.bytes += data.len();
        }

        let buffer = held.buffers.entry(address).or_insert(Buffer { bytes: data.len(), readers: Vec::new() });
        buffer.readers.push(Arc::clone(reader));
        Bytes::from_owner(Counted { data, reader: Arc::clone(reader), unsent: Arc::clone(self) })
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }
}

impl Held {
    fn make_room(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some((&address, _)) = self.buffers.iter().min_by_key(|(_, buffer)| buffer.read_at_ms())
        {
            tracing::warn!(target: THROTTLED, "unread responses have reached their memory limit; disconnecting the slowest clients");
            self.remove(address).iter().for_each(|reader| reader.close());
        }
    }

    /// Returns the buffer's readers.
    fn remove(&mut self, address: usize) -> Vec<Arc<Activity>> {
        let Some(Buffer { bytes, readers }) = self.buffers.remove(&address) else { return Vec::new() };
        self.bytes -= bytes;
        readers
    }
}

impl Buffer {
    fn read_at_ms(&self) -> Option<u64> {
        self.readers.iter().map(|reader| reader.active_at_ms()).max()
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let address = self.data.as_ptr().addr();
        let mut held = self.unsent.held();
        let Some(Buffer { readers, .. }) = held.buffers.get_mut(&address) else { return };

        if let Some(index) = readers.iter().position(|reader| Arc::ptr_eq(reader, &self.reader)) {
            readers.swap_remove(index);
        }
        if readers.is_empty() {
            held.remove(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use kenger_cluster::connections::ConnectionLimit;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shared_buffers_count_once_and_the_most_stalled_reader_makes_room() {
        let limit = ConnectionLimit::new("tests", 9);
        let readers = [(); 4].map(|()| Arc::clone(&limit.try_place().unwrap().open().activity));
        let closed = || readers.each_ref().map(|reader| reader.closing().now_or_never().is_some());
        let unsent = Unsent::new(250);

        let shared = Bytes::from(vec![1; 100]);
        let first = [0, 1].map(|index| unsent.count(shared.clone(), &readers[index]));
        let tail = unsent.count(vec![2; 100].into(), &readers[2]).slice(99..);
        assert_eq!((unsent.held().bytes, closed()), (200, [false; 4]));

        tokio::time::advance(Duration::from_secs(1)).await;
        readers[1].touch();
        let last = unsent.count(vec![3; 100].into(), &readers[3]);
        assert_eq!((unsent.held().bytes, closed()), (200, [false, false, true, false]));

        drop((first, tail, last));
        assert!(unsent.held().buffers.is_empty());
        assert_eq!(unsent.held().bytes, 0);

        let huge = unsent.count(vec![4; 999].into(), &readers[0]);
        assert_eq!((huge.len(), closed()[0]), (999, false));
    }
}
