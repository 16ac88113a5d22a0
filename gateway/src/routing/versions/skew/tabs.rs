//! Remembers which version has last served each page to the clients of each rank. All tabs of a browser share the cookie, which
//! knows only the latest page, but a form may be submitted from an earlier one.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use super::path::extend_hash;
use crate::routing::versions::release::Side;

/// A page replaces the one that has its slot.
const PAGES_MAX: usize = 16_384;

/// A slot has a key, with the version in its lowest bit.
#[derive(Debug, Default)]
pub(super) struct Tabs(OnceLock<Box<[AtomicU32]>>);

impl Tabs {
    pub(super) fn record(&self, rank: u16, page_hash: u32, side: Side) {
        let (slot, entry) = self.entry(rank, page_hash, side);
        slot.store(entry, Relaxed);
    }

    pub(super) fn has(&self, rank: u16, page_hash: u32, side: Side) -> bool {
        let (slot, entry) = self.entry(rank, page_hash, side);
        slot.load(Relaxed) == entry
    }

    fn entry(&self, rank: u16, page_hash: u32, side: Side) -> (&AtomicU32, u32) {
        let key = extend_hash(page_hash, &rank.to_le_bytes());
        let slots = self.0.get_or_init(|| (0..PAGES_MAX).map(|_| AtomicU32::new(0)).collect());
        (&slots[(key ^ key >> 16) as usize % PAGES_MAX], key << 1 | side as u32)
    }
}
