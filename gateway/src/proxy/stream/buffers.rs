//! The buffers that all connections of a worker share.

use std::cell::RefCell;

use bytes::{Buf, BytesMut};

/// Maximum size of one read.
pub(super) const READ_BYTES_MAX: usize = 128 << 10;
/// Most spare buffers for heads.
const SPARE_HEADS_MAX: usize = 1_024;
/// A larger buffer is not kept.
const SPARE_HEAD_BYTES_MAX: usize = 4 << 10;

pub(crate) struct Buffers {
    /// Used only while a connection is polled.
    pub(super) received: RefCell<Box<[u8]>>,
    /// Used only while a connection is polled.
    prepared: RefCell<Vec<u8>>,
    /// Memory for the heads of requests, which must be kept until a node responds.
    heads: RefCell<Vec<Vec<u8>>>,
}

impl Buffers {
    pub(crate) fn new() -> Self {
        let received = RefCell::new(vec![0; READ_BYTES_MAX].into());
        Self { received, prepared: RefCell::default(), heads: RefCell::default() }
    }

    /// Returns a buffer for the head of a request.
    pub(crate) fn take_head(&self) -> Vec<u8> {
        self.heads.borrow_mut().pop().unwrap_or_default()
    }

    /// Must be called when the head is no longer needed.
    pub(crate) fn return_head(&self, head: Vec<u8>) {
        let mut heads = self.heads.borrow_mut();
        if heads.len() < SPARE_HEADS_MAX && head.capacity() <= SPARE_HEAD_BYTES_MAX {
            heads.push(head);
        }
    }

    /// Calls a function with an empty buffer.
    pub(crate) fn prepare<T>(&self, function: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut buffer = self.prepared.borrow_mut();
        buffer.clear();
        function(&mut buffer)
    }
}

/// Removes bytes at the beginning of a buffer. If it is empty then, frees its memory.
pub(super) fn advance(buffer: &mut BytesMut, count: usize) {
    buffer.advance(count);
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
}
