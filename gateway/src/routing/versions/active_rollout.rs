//! What requests and synthetic checks need to know about an active rollout. It is part of the routing table.

use std::sync::Arc;

use kenger_judge::{Arm, Attempt, Client, Meter, PageTest};
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::RolloutOptions;

use super::choice::Choice;
use super::release::Side;
use crate::head::RequestHead;

#[derive(Debug, Clone)]
pub(crate) struct ActiveRollout {
    pub(crate) rollout: Arc<Rollout>,
    pub(crate) options: RolloutOptions,
    /// The meter of the current step.
    pub(in crate::routing) meter: Arc<Meter>,
}

impl ActiveRollout {
    /// Counts the first attempt of a request, which goes to a node of this side. Returns `None` if the split did not draw it.
    pub(crate) fn begin(
        &self,
        worker: usize,
        choice: &Choice,
        side: Side,
        head: &RequestHead,
    ) -> Option<Attempt> {
        // A request may fall back to this side because its own cannot serve.
        let client = choice.client().filter(|_| choice.side() == Some(side))?;
        let (method, target) = head.method_and_target();
        Some(self.meter.begin(worker, arm(side), client, method, target))
    }

    /// During a hold, gives the stable version a request that has got the canary by chance. Skew protection moves the clients that it
    /// tracks.
    pub(crate) fn withdraw_untracked(&self, choice: &mut Choice) {
        if !self.options.diverted.is_empty()
            && let Choice::Assigned(assignment, _) = choice
            && assignment.side == Side::New
            && assignment.client == Some(Client::Independent)
        {
            *assignment = assignment.withdraw();
        }
    }

    /// Counts a synthetic check under the name `METHOD PATH`.
    pub(crate) fn begin_check(&self, side: Side, method: &str, path: &str) -> Attempt {
        self.meter.begin(0, arm(side), Client::Check, method.as_bytes(), path.as_bytes())
    }

    pub(crate) fn report_pages<'a>(&self, tests: impl Iterator<Item = &'a PageTest>) {
        self.meter.set_pages(tests.map(|test| test.report(&self.options)).collect());
    }

    /// Returns whether a request may be retried on the stable version if the canary fails it.
    ///
    /// A request that arrives with a release mark may not: its caller needs the new version. The first gateway retries the
    /// whole call chain on the old versions instead.
    pub(crate) fn shields(&self, choice: &Choice, head: &RequestHead) -> bool {
        !self.options.no_retry
            && matches!(choice, Choice::Assigned(..))
            && matches!(head.method_and_target().0, b"GET" | b"HEAD")
    }
}

fn arm(side: Side) -> Arm {
    if side == Side::New { Arm::Canary } else { Arm::Stable }
}
