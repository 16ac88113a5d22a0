//! Times a fault against a step of an operator's procedure.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::procedure::{Procedure, Step, wait_for_leader, wait_until_all_work};
use crate::actors::{Setup, Testbed};
use crate::harness::MemberId;
use crate::history::Timers;
use crate::nemesis::condition::{ActiveCondition, Condition};
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members;
use crate::nemesis::sick_members::{LONG_FAULT, PAUSE_AFTER_OUTAGE};

/// Conditions in which a member neither responds nor stores anything.
const DOWN: [Condition; 3] = [Condition::Killed, Condition::Frozen, Condition::Isolated];
const HALF_WORKING: [Condition; 3] =
    [Condition::HungDisk, Condition::NoConnections, Condition::NoLargePackets];
const FAULT_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    /// One member fails at a random moment of the step. Usually it is the leader.
    During,
    /// As many followers as the cluster tolerates go down just before the step.
    MinorityDown,
    /// The disks of all followers hang from just before the step, so the leader can accept a change but not commit it.
    FollowersHung,
}

pub(crate) struct Interruption<P> {
    procedure: P,
    timing: Timing,
    /// The conditions that fit the timing and that this run supports.
    conditions: Vec<Condition>,
    active: Option<ActiveCondition>,
    /// The task of the interrupted step.
    step: JoinSet<()>,
}

impl<P: Procedure + 'static> Interruption<P> {
    pub(crate) fn boxed(timing: Timing, procedure: P) -> Box<dyn Nemesis> {
        Box::new(Self { procedure, timing, conditions: Vec::new(), active: None, step: JoinSet::new() })
    }

    async fn choose_members(&self, testbed: &mut Testbed, step: &Step) -> Vec<MemberId> {
        let leader = wait_for_leader(testbed).await;
        let mut followers = testbed.others(step.spared.as_slice());
        followers.retain(|id| *id != leader);

        match self.timing {
            Timing::During if step.spared != Some(leader) && testbed.rng.u32(..3) > 0 => vec![leader],
            Timing::During => testbed.choose(&followers, 1),
            Timing::MinorityDown => testbed.choose(&followers, testbed.minority()),
            Timing::FollowersHung => followers,
        }
    }

    /// Starts the step, and returns at a random moment of it, or at its end. Describes that moment.
    async fn start_and_wait(&mut self, testbed: &mut Testbed, step: &Step) -> String {
        // The time until a command sends its request depends on the machine and its load.
        let started = Instant::now();
        testbed.ctl().run("namespace list").await;
        let delay = started.elapsed() + step.duration.mul_f64(testbed.rng.f64());

        self.step.spawn_local(self.procedure.start(testbed, &[]));
        match timeout(delay, self.step.join_next()).await {
            Ok(ended) => {
                ended.transpose().expect("the step does not panic");
                "at the end of".to_owned()
            }
            Err(_) => format!("{delay:.0?} into"),
        }
    }
}

impl<P: Procedure + 'static> Nemesis for Interruption<P> {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            self.procedure.prepare(setup)?;
            self.conditions = match self.timing {
                // Earlier releases do not tolerate members that half work.
                Timing::During if setup.settings.program.is_none() => DOWN
                    .into_iter()
                    .chain(HALF_WORKING)
                    .filter(|condition| condition.prepare(setup).is_ok())
                    .collect(),
                Timing::During | Timing::MinorityDown => DOWN.to_vec(),
                Timing::FollowersHung => {
                    Condition::HungDisk.prepare(setup)?;
                    vec![Condition::HungDisk]
                }
            };
            Ok(())
        })
    }

    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        if self.timing == Timing::During { FAULT_MIN..=*LONG_FAULT.end() } else { LONG_FAULT }
    }

    fn extra_pause(&self) -> Duration {
        if self.timing == Timing::FollowersHung { PAUSE_AFTER_OUTAGE } else { Duration::ZERO }
    }

    fn faults_min(&self, _seconds: u64) -> u64 {
        1
    }

    /// The checker `membership` must know all members that are down, and the procedure must be able to complete.
    fn is_exclusive(&self) -> bool {
        self.procedure.is_possible()
    }

    fn has_steps(&self) -> bool {
        true
    }

    /// The condition and the procedure note their members themselves, with exact times.
    fn impaired(&self, _testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        Vec::new()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            if !self.procedure.is_possible() {
                return Err("the procedure cannot be repeated".to_owned());
            }
            members::check_all_work(testbed).await?;

            let step = self.procedure.lead_up(testbed).await;
            let ids = self.choose_members(testbed, &step).await;
            let condition = self.conditions[testbed.rng.usize(..self.conditions.len())];
            let (moment, active) = if self.timing == Timing::During {
                (self.start_and_wait(testbed, &step).await, condition.begin(testbed, &ids))
            } else {
                let active = condition.begin(testbed, &ids);
                self.step.spawn_local(self.procedure.start(testbed, &ids));
                ("just before".to_owned(), active)
            };

            let mut injected = self.active.insert(active).observe(testbed).await;
            injected.detail += &format!(", {moment} {}", step.name);
            Ok(injected)
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            self.step.try_join_next().transpose().expect("the step does not panic");
            self.step.shutdown().await;
            let evidence = self.active.take()?.end(testbed);

            self.procedure.complete(testbed).await;
            wait_until_all_work(testbed).await;
            evidence.map(|evidence| format!("{evidence}; the procedure is complete, and all members vote"))
        })
    }
}
