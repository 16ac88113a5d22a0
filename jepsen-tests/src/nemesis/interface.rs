//! The interface of a nemesis.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::actors::{Setup, Testbed};
use crate::harness::MemberId;
use crate::history::{Floor, Timers};

/// A run must have at least one fault for each period of this length.
const SECONDS_PER_FAULT: u64 = 20;

/// Injects one kind of fault.
pub trait Nemesis {
    /// Prepares disks, clocks or settings before the cluster starts.
    ///
    /// # Errors
    /// This machine lacks something that the fault needs, such as root or a program. The run is skipped.
    fn prepare<'a>(&'a mut self, _setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the range of times from which the duration of a fault is drawn.
    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(2)..=Duration::from_secs(6)
    }

    /// Returns the time that is added to the pause after each fault.
    fn extra_pause(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns what a run of this length must achieve with this nemesis, apart from the number of faults. Of
    /// all nemeses in a run the highest values count.
    fn floor(&self, _seconds: u64) -> Floor {
        Floor::default()
    }

    /// Returns how many faults a run of this length must have.
    fn faults_min(&self, seconds: u64) -> u64 {
        (seconds / SECONDS_PER_FAULT).max(1)
    }

    /// Returns whether its faults must not overlap with those of other nemeses.
    fn is_exclusive(&self) -> bool {
        false
    }

    /// Returns whether [`Nemesis::begin`] disturbs the cluster in several steps. Then the fault counts from the first one.
    fn has_steps(&self) -> bool {
        false
    }

    /// Returns the members that do not count as healthy during the active fault. All others must be healthy and connected.
    fn impaired(&self, _testbed: &Testbed, fault: &Injected) -> Vec<MemberId> {
        fault.members.clone()
    }

    /// Injects a fault. Returns when it is in force. The next call comes after [`Nemesis::end`].
    ///
    /// Faults of other nemeses may be in force, so only the members in `testbed.cluster.running()` can be
    /// stopped or paused. Other nemeses wait meanwhile: each wait needs a time limit, which is short compared
    /// with [`Nemesis::duration`].
    ///
    /// # Errors
    /// The fault is impossible at the moment, for example because there is no leader. Nothing was changed.
    ///
    /// # Panics
    /// The harness fails, which ends the run.
    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>>;

    /// Removes the fault, and starts the members that it ended, without waiting until they are ready. Returns
    /// evidence that the fault is over, if there is any.
    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>>;
}

/// A fault in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Injected {
    /// The affected members.
    pub members: Vec<MemberId>,
    /// An observation that the fault took effect; `None` if it may not have.
    pub evidence: Option<String>,
    /// For people: `one way from 2 to 1 and 3`.
    pub detail: String,
}

/// An entry of the list of nemeses.
pub struct Entry {
    /// The name for `--nemesis`.
    pub name: &'static str,
    pub about: &'static str,
    pub create: fn() -> Box<dyn Nemesis>,
}
