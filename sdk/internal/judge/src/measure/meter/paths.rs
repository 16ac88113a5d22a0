//! A bounded table of counters by path pattern. Lookups take no lock, and no request waits for one.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use kenger_types::Reason;
use kenger_types::outcome::Outcome;
use kenger_types::step_report::{OutcomeDetail, PathCounts, StepReport};
use parking_lot::Mutex;

use super::cell::Cell;
use super::pattern::Pattern;
use crate::measure::add_detail;
use crate::{Arm, EXAMPLES_MAX};

/// At most half of the slots are used, so that linear probing ends soon.
const SLOTS: usize = 2 * StepReport::PATHS_MAX;
/// A crawler must leave room for the rare requests that change data.
const GET_PATTERNS_MAX: usize = StepReport::PATHS_MAX * 3 / 4;
/// Further patterns with the same parent, such as the articles of a blog, are counted together.
const SIBLINGS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct PathEntry {
    pattern: Box<[u8]>,
    /// By shard and arm.
    cells: Box<[[Cell; 2]]>,
    /// The first distinct ones of each arm, and then zeros.
    statuses: [[AtomicU16; EXAMPLES_MAX]; 2],
    details: Mutex<Vec<OutcomeDetail>>,
}

impl PathEntry {
    pub(super) fn cell(&self, shard: usize, arm: Arm) -> &Cell {
        &self.cells[shard][arm as usize]
    }

    /// A status that is lost in a race is added by its next response.
    pub(super) fn add_status(&self, arm: Arm, status: u16) {
        for slot in &self.statuses[arm as usize] {
            match slot.load(Ordering::Relaxed) {
                0 => return slot.store(status, Ordering::Relaxed),
                known if known == status => return,
                _ => {}
            }
        }
    }

    /// Records an example of an outcome, unless another thread is doing so.
    pub(super) fn describe(
        &self,
        outcome: Outcome,
        status: Option<u16>,
        node: &str,
        cohort: u8,
        fault: Option<&Reason>,
    ) {
        let Some(mut details) = self.details.try_lock() else { return };
        let detail = add_detail(&mut details, outcome, status, cohort);
        if detail.fault.is_none() {
            detail.fault = fault.cloned();
        }
        if detail.nodes.len() < EXAMPLES_MAX && detail.nodes.iter().all(|known| known != node) {
            detail.nodes.push(node.to_owned());
        }
    }

    fn report(&self) -> PathCounts {
        let sum = |arm: Arm| Cell::sum(self.cells.iter().map(|cells| &cells[arm as usize]));
        let mut path = PathCounts::default();
        path.pattern = String::from_utf8_lossy(&self.pattern).into_owned();
        path.canary = sum(Arm::Canary);
        path.stable = sum(Arm::Stable);
        [path.canary_statuses, path.stable_statuses] = self.statuses.each_ref().map(|slots| {
            slots.iter().map(|slot| slot.load(Ordering::Relaxed)).take_while(|status| *status > 0).collect()
        });
        path.details.clone_from(&self.details.lock());
        path
    }
}

#[derive(Debug)]
pub(super) struct PathTable {
    shards: usize,
    slots: Box<[OnceLock<Box<PathEntry>>]>,
    /// The parent of each entry. The lock serializes insertions.
    parents: Mutex<Vec<Box<[u8]>>>,
}

impl PathTable {
    pub(super) fn new(shards: usize) -> Self {
        Self { shards, slots: (0..SLOTS).map(|_| OnceLock::new()).collect(), parents: Mutex::default() }
    }

    pub(super) fn entry(&self, slot: usize) -> Option<&PathEntry> {
        self.slots[slot].get().map(Box::as_ref)
    }

    /// Returns the slot that counts a pattern.
    pub(super) fn find(&self, pattern: &Pattern) -> Option<usize> {
        self.probe(pattern.as_bytes()).or_else(|_| self.probe(pattern.overflow().as_bytes())).ok()
    }

    /// Adds a pattern if there is room, and returns its slot.
    pub(super) fn admit(&self, pattern: &Pattern) -> Option<usize> {
        let mut parents = self.parents.try_lock()?;
        if let Some(slot) = self.find(pattern) {
            return Some(slot);
        }
        let is_get = pattern.as_bytes().starts_with(b"GET ");
        if parents.len() >= if is_get { GET_PATTERNS_MAX } else { StepReport::PATHS_MAX } {
            return None;
        }

        let siblings = parents.iter().filter(|parent| ***parent == *pattern.parent()).count();
        parents.push(pattern.parent().into());
        let pattern = if siblings < SIBLINGS_MAX { pattern } else { &pattern.overflow() };
        Some(self.insert(pattern.as_bytes()))
    }

    /// Returns the slot of a name that an operator has chosen, and adds it if there is room.
    pub(super) fn admit_verbatim(&self, name: &[u8]) -> Option<usize> {
        let mut parents = self.parents.lock();
        match self.probe(name) {
            Ok(slot) => Some(slot),
            Err(_) if parents.len() >= StepReport::PATHS_MAX => None,
            Err(_) => {
                parents.push(Box::default());
                Some(self.insert(name))
            }
        }
    }

    pub(super) fn report(&self) -> Vec<PathCounts> {
        let paths = self.slots.iter().filter_map(OnceLock::get).map(|entry| entry.report());
        paths.filter(|path| !path.canary.is_zero() || !path.stable.is_zero()).collect()
    }

    fn insert(&self, pattern: &[u8]) -> usize {
        let (Ok(slot) | Err(slot)) = self.probe(pattern);
        self.slots[slot].get_or_init(|| {
            Box::new(PathEntry {
                pattern: pattern.into(),
                cells: (0..self.shards).map(|_| Default::default()).collect(),
                statuses: Default::default(),
                details: Mutex::default(),
            })
        });
        slot
    }

    /// Returns the slot with this pattern, or as an error the free slot for it.
    fn probe(&self, pattern: &[u8]) -> Result<usize, usize> {
        let hash = pattern.iter().fold(0_usize, |hash, byte| hash.wrapping_mul(31) ^ usize::from(*byte));
        let mut slot = hash % SLOTS;
        while let Some(entry) = self.entry(slot) {
            if *entry.pattern == *pattern {
                return Ok(slot);
            }
            slot = (slot + 1) % SLOTS;
        }
        Err(slot)
    }
}
