//! Decides what becomes of a new version that has failed.

use crate::containers::release::plan::Caution;
use crate::containers::release::project::definition::Order;

/// How far the new version has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Neither it nor a job has run.
    Untouched,
    /// It runs, and has not become ready.
    Starting,
    /// It runs, and has been ready.
    Ready,
    /// It has exited for good, or its job has failed.
    Ended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// The new version is removed, and the old one serves.
    GoBack,
    /// It may be migrating, or have migrated, so the operator decides.
    KeepRunning,
    /// The old version does not return, although nothing serves.
    StayDown,
}

pub(crate) fn react(order: Order, caution: Caution, progress: Progress) -> Reaction {
    match (caution, progress, order) {
        (Caution::Data | Caution::Pause, Progress::Starting, _)
        | (Caution::Data | Caution::Pause, Progress::Ready, Order::StopFirst) => Reaction::KeepRunning,
        (Caution::Pause, Progress::Ended, Order::StopFirst) => Reaction::StayDown,
        // After an overlap, the old version has been serving on the same data all along.
        _ => Reaction::GoBack,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Reaction::{GoBack, KeepRunning, StayDown};

    #[test]
    fn a_version_that_may_be_migrating_is_not_stopped() {
        let steps = [Progress::Untouched, Progress::Starting, Progress::Ready, Progress::Ended];
        for (order, caution, expected) in [
            (Order::StopFirst, Caution::None, [GoBack, GoBack, GoBack, GoBack]),
            (Order::StopFirst, Caution::Data, [GoBack, KeepRunning, KeepRunning, GoBack]),
            (Order::StopFirst, Caution::Pause, [GoBack, KeepRunning, KeepRunning, StayDown]),
            (Order::StartFirst, Caution::None, [GoBack, GoBack, GoBack, GoBack]),
            (Order::StartFirst, Caution::Data, [GoBack, KeepRunning, GoBack, GoBack]),
            (Order::StartFirst, Caution::Pause, [GoBack, KeepRunning, GoBack, GoBack]),
        ] {
            assert_eq!(
                steps.map(|progress| react(order, caution, progress)),
                expected,
                "{order} {caution:?}"
            );
        }
    }
}
