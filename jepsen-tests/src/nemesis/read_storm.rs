//! Overloads the leader with reads. It must stay in office and keep acknowledging heartbeats (invariant 57).

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio_util::sync::DropGuard;

use super::interface::{Injected, Nemesis};
use super::members::MemberChoice;
use crate::actors::{Setup, Storm, Testbed};
use crate::harness::within;
use crate::history::Timers;

/// Longer than a stall of a busy test machine, and much shorter than the storm's backlog.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const FIRST_RESPONSE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ReadStorm {
    running: Option<(Storm, DropGuard)>,
}

impl ReadStorm {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for ReadStorm {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        let settings = &mut setup.settings;
        settings.adapters = Some("consul");
        settings.election_timeout_min = ELECTION_TIMEOUT_MIN;
        settings.election_timeout_max = 2 * ELECTION_TIMEOUT_MIN;
        Box::pin(async { Storm::raise_file_limit() })
    }

    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(20)..=Duration::from_secs(25)
    }

    fn faults_min(&self, _seconds: u64) -> u64 {
        1
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let members = MemberChoice::Leader.choose(testbed).await?;
            let storm =
                Storm::prepare(&testbed.cluster, members[0]).await.map_err(|error| error.to_string())?;
            let guard = storm.start();

            let is_served = async || (storm.responses() > 0).then(|| "the first read was served".to_owned());
            let evidence = within(FIRST_RESPONSE_LIMIT, is_served).await;
            self.running = Some((storm, guard));
            Ok(Injected { detail: format!("at member {}", members[0]), members, evidence })
        })
    }

    fn end<'a>(&'a mut self, _testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            self.running.take().map(|(storm, _)| format!("{} reads were served", storm.responses()))
        })
    }
}
