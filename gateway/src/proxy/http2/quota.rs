//! Bounds the request data that the HTTP/2 streams of a worker hold.
//!
//! A window is a promise to buffer that much. Large windows make uploads fast, and stay empty as long as nodes keep up. So they
//! are overcommitted, and shrink when data piles up. At the limit, a stream that holds more than the small window fails.

use std::cell::Cell;

/// Allows 20 MB/s for an upload with a round-trip time of 50 ms.
const LARGE_WINDOW_BYTES: u32 = 1 << 20;
/// The default of RFC 9113, section 6.5.2, which a client may use before it has seen any settings.
const SMALL_WINDOW_BYTES: u32 = 65_535;
/// Windows shrink above one part in this many of the limit. The rest is for data that is already on its way.
const SHRINK_PART: usize = 4;
/// They grow again below this part.
const GROW_PART: usize = 8;

#[derive(Debug)]
pub(crate) struct ReceiveQuota {
    bytes_max: usize,
    held_bytes: Cell<usize>,
    window_bytes: Cell<u32>,
}

impl ReceiveQuota {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, held_bytes: Cell::new(0), window_bytes: Cell::new(LARGE_WINDOW_BYTES) }
    }

    /// Returns the window that streams should have now.
    pub(crate) fn window_bytes(&self) -> u32 {
        self.window_bytes.get()
    }

    /// Accounts for more bytes of a stream that already holds `stream_bytes`. Returns `false` if they do not fit.
    pub(super) fn acquire(&self, bytes: usize, stream_bytes: usize) -> bool {
        let held_bytes = self.held_bytes.get() + bytes;
        if held_bytes > self.bytes_max && stream_bytes + bytes > SMALL_WINDOW_BYTES as usize {
            return false;
        }

        self.held_bytes.set(held_bytes);
        if held_bytes > self.bytes_max / SHRINK_PART {
            self.window_bytes.set(SMALL_WINDOW_BYTES);
        }
        true
    }

    pub(super) fn release(&self, bytes: usize) {
        self.held_bytes.set(self.held_bytes.get() - bytes);
        if self.held_bytes.get() <= self.bytes_max / GROW_PART {
            self.window_bytes.set(LARGE_WINDOW_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn windows_shrink_before_streams_fail() {
        let quota = ReceiveQuota::new(8 * MIB);
        assert!(quota.acquire(2 * MIB, 0));
        assert_eq!(quota.window_bytes(), LARGE_WINDOW_BYTES);
        assert!(quota.acquire(6 * MIB, 0));
        assert_eq!(quota.window_bytes(), SMALL_WINDOW_BYTES);

        assert!(quota.acquire(65_535, 0), "the small window is always granted");
        assert!(!quota.acquire(1, 65_535));

        quota.release(7 * MIB);
        assert_eq!(quota.window_bytes(), SMALL_WINDOW_BYTES);
        quota.release(MIB);
        assert_eq!(quota.window_bytes(), LARGE_WINDOW_BYTES);
    }
}
