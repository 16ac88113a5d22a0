//! What a gateway has learned from the responses of one rollout, for requests whose page is unknown.
//!
//! All workers share it without locks. Its size is fixed, and a fact that is evicted or lost in a race is learned again.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use kenger_types::Share;

use crate::routing::versions::release::Side;

/// Maximum number of remembered assets.
const ASSETS_MAX: usize = 16_384;
/// Number of slots that may hold one asset.
const BUCKET_SLOTS: usize = 4;
/// Number of asset requests without a cookie that one page explains.
pub(super) const ASSETS_PER_PAGE: u32 = 100;
/// Maximum number of such requests that earlier pages explain.
const EXPECTED_ASSETS_MAX: u32 = 10_000;
/// Number of slots for the last pages of clients without cookies. Addresses may share a slot.
const ADDRESS_SLOTS: usize = 4_096;

/// Whether a version has an asset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Availability {
    Missing,
    Unknown,
    Found,
}

#[derive(Debug)]
pub(super) struct SiteMemory {
    /// The hash of a path in the upper half, and its [`flag`]s in the lower one.
    assets: Box<[AtomicU64]>,
    expected_assets: AtomicU32,
    /// By rank: a client with a sticky key has got a page from the canary.
    moved_ranks: Box<[AtomicBool]>,
    /// By address: the [`flag`] of the version that served the last page without a cookie, or 0.
    last_pages: Box<[AtomicU64]>,
}

impl SiteMemory {
    pub(super) fn new() -> Self {
        Self {
            assets: (0..ASSETS_MAX).map(|_| AtomicU64::new(0)).collect(),
            // A page may have been loaded before the rollout.
            expected_assets: AtomicU32::new(ASSETS_PER_PAGE),
            last_pages: (0..ADDRESS_SLOTS).map(|_| AtomicU64::new(0)).collect(),
            moved_ranks: (0..Share::ALL.get()).map(|_| AtomicBool::new(false)).collect(),
        }
    }

    /// One success outweighs any number of 404 responses, which a client could provoke with another host or query.
    pub(super) fn availability(&self, path_hash: u32, side: Side) -> Availability {
        match self.slot(path_hash).map_or(0, |slot| slot.load(Relaxed)) {
            entry if entry & flag(side, true) != 0 => Availability::Found,
            entry if entry & flag(side, false) != 0 => Availability::Missing,
            _ => Availability::Unknown,
        }
    }

    pub(super) fn record_asset(&self, path_hash: u32, side: Side, is_found: bool) {
        let new = flag(side, is_found);
        if let Some(slot) = self.slot(path_hash) {
            if slot.load(Relaxed) & new == 0 {
                slot.fetch_or(new, Relaxed);
            }
            return;
        }

        // The assets of the canary alone are evicted last: without an entry, their requests would go to the stable version.
        let worth = |slot: &&AtomicU64| {
            let entry = slot.load(Relaxed);
            let is_found = |side| entry & flag(side, true) != 0;
            (entry != 0, is_found(Side::New) && !is_found(Side::Old), is_found(Side::Old))
        };
        if let Some(slot) = self.bucket(path_hash).iter().min_by_key(worth) {
            slot.store(u64::from(path_hash) << 32 | new, Relaxed);
        }
    }

    pub(super) fn record_page(&self) {
        if self.expected_assets.load(Relaxed) <= EXPECTED_ASSETS_MAX - ASSETS_PER_PAGE {
            self.expected_assets.fetch_add(ASSETS_PER_PAGE, Relaxed);
        }
    }

    /// Returns whether the pages of this namespace explain one more request for an asset. If not, the pages are served elsewhere.
    pub(super) fn take_expected_asset(&self) -> bool {
        self.expected_assets.fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok()
    }

    pub(super) fn has_moved(&self, rank: u16) -> bool {
        self.moved_ranks[usize::from(rank)].load(Relaxed)
    }

    pub(super) fn set_moved(&self, rank: u16, has_moved: bool) {
        self.moved_ranks[usize::from(rank)].store(has_moved, Relaxed);
    }

    pub(super) fn set_last_page(&self, address_hash: u32, side: Side) {
        self.last_pages[address_hash as usize % ADDRESS_SLOTS].store(flag(side, true), Relaxed);
    }

    /// Returns the version of the last page for this address, once per page.
    pub(super) fn take_last_page(&self, address_hash: u32) -> Option<Side> {
        let entry = self.last_pages[address_hash as usize % ADDRESS_SLOTS].swap(0, Relaxed);
        [Side::Old, Side::New].into_iter().find(|side| entry == flag(*side, true))
    }

    fn slot(&self, path_hash: u32) -> Option<&AtomicU64> {
        self.bucket(path_hash).iter().find(|slot| slot.load(Relaxed) >> 32 == u64::from(path_hash))
    }

    fn bucket(&self, path_hash: u32) -> &[AtomicU64] {
        let index = (path_hash ^ path_hash >> 16) as usize % (ASSETS_MAX / BUCKET_SLOTS);
        &self.assets[index * BUCKET_SLOTS..][..BUCKET_SLOTS]
    }
}

fn flag(side: Side, is_found: bool) -> u64 {
    1 << (2 * u8::from(side == Side::New) + u8::from(is_found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_for_missing_files_evicts_no_asset() {
        let memory = SiteMemory::new();
        memory.record_asset(1, Side::Old, true);
        memory.record_asset(2, Side::New, true);

        (0..200_000).for_each(|hash| memory.record_asset(hash, Side::Old, false));

        assert_eq!(memory.availability(1, Side::Old), Availability::Found);
        assert_eq!(memory.availability(2, Side::New), Availability::Found);
        assert_eq!(memory.availability(2, Side::Old), Availability::Missing);
    }
}
