//! Reports the applications that are in a crash loop.

use kenger_cluster::RecentCrashes;
use kenger_cluster::state::State;
use kenger_types::problem::{Problem, Subject};
use kenger_types::{Share, Timestamp, reason};

/// A loop ends when its version is rolled back or replaced.
pub(super) fn problems(state: &State, now: Timestamp) -> impl Iterator<Item = Problem> {
    state.resources::<RecentCrashes>().filter_map(move |stored| {
        let ns = stored.record.owner()?;
        let split = state.namespace(ns)?.split.as_ref();
        let crash = stored
            .value
            .loops(now)
            .find(|crash| split.is_none_or(|split| split.shares.of(crash.version.as_str()) > Share::NONE))?;

        let cause = crash.worker.as_ref().map_or_else(reason::server_crashed, reason::worker_crashed);
        let crash_loop = reason::crash_loop(ns, crash.version.label(), cause);
        Some(Problem::new(Subject::Namespace, ns, crash_loop, reason::read_application_log(ns)))
    })
}
