//! Decides when faults begin and end. Each nemesis waits, injects a fault, removes it after a while, and
//! waits again, by random times from the seed. So the faults of several nemeses overlap, unless one is exclusive.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::actors::{Impaired, Testbed};
use crate::history::{Fault, Micros, Phase, Record, Timers};
use crate::nemesis::{Injected, Nemesis};

/// Before the first fault.
const FIRST_PAUSE: RangeInclusive<Duration> = Duration::from_millis(1_500)..=Duration::from_secs(3);
/// Between two faults of the same nemesis.
const PAUSE: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(5);
/// After a fault that was impossible.
const RETRY_PAUSE: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(1);
/// Between two checks for members that have exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const REFUSALS_MAX: usize = 20;

struct ScheduledNemesis {
    name: String,
    nemesis: Box<dyn Nemesis>,
    /// The time at which its next fault begins, or the active one ends.
    next: Instant,
    /// The fault in force, with its number.
    active: Option<(u32, Injected, Impaired)>,
    /// It is exclusive, and waits for the end of other faults.
    is_waiting: bool,
}

pub(super) struct Schedule {
    nemeses: Vec<ScheduledNemesis>,
    timers: Timers,
    next_number: u32,
    /// The first reasons for which faults were impossible.
    pub(super) refusals: Vec<String>,
}

impl Schedule {
    pub(super) fn new(
        nemeses: Vec<(String, Box<dyn Nemesis>)>,
        timers: Timers,
        rng: &mut fastrand::Rng,
    ) -> Self {
        let now = Instant::now();
        let nemeses = nemeses.into_iter().map(|(name, nemesis)| {
            let next = now + random_time(rng, &FIRST_PAUSE);
            ScheduledNemesis { name, nemesis, next, active: None, is_waiting: false }
        });
        Self { nemeses: nemeses.collect(), timers, next_number: 0, refusals: Vec::new() }
    }

    /// Injects and removes faults until `until`, and then removes those in force.
    pub(super) async fn run(&mut self, testbed: &mut Testbed, until: Instant) {
        loop {
            let next = self.nemeses.iter().map(|nemesis| nemesis.next).min().unwrap_or(until).min(until);
            while Instant::now() < next {
                sleep_until(next.min(Instant::now() + CHECK_INTERVAL)).await;
                testbed.check_members();
            }
            if Instant::now() >= until {
                break;
            }
            for index in 0..self.nemeses.len() {
                if self.nemeses[index].next <= Instant::now() {
                    self.begin_or_end(index, testbed).await;
                }
            }
        }
        for nemesis in &mut self.nemeses {
            nemesis.end(testbed).await;
        }
    }

    fn may_begin(&self, index: usize) -> bool {
        let is_exclusive = self.nemeses[index].nemesis.is_exclusive();
        self.nemeses.iter().all(|other| match other.active {
            Some(_) => !is_exclusive && !other.nemesis.is_exclusive(),
            None => is_exclusive || !other.is_waiting,
        })
    }

    async fn begin_or_end(&mut self, index: usize, testbed: &mut Testbed) {
        let may_begin = self.may_begin(index);
        let scheduled = &mut self.nemeses[index];
        if scheduled.active.is_some() {
            scheduled.end(testbed).await;
            scheduled.next =
                Instant::now() + random_time(&mut testbed.rng, &PAUSE) + scheduled.nemesis.extra_pause();
            return;
        }

        scheduled.is_waiting = !may_begin && scheduled.nemesis.is_exclusive();
        if !may_begin {
            scheduled.next = Instant::now() + random_time(&mut testbed.rng, &RETRY_PAUSE);
            return;
        }

        let started = testbed.recorder.now();
        match scheduled.nemesis.begin(testbed).await {
            Ok(injected) => {
                let number = self.next_number;
                self.next_number += 1;
                let impaired =
                    testbed.recorder.impair_since(started, &scheduled.nemesis.impaired(testbed, &injected));
                let at = if scheduled.nemesis.has_steps() { started } else { testbed.recorder.now() };
                note(testbed, at, &scheduled.name, number, Phase::Begin, injected.clone());
                let duration = scheduled.nemesis.duration(&self.timers);
                scheduled.next = Instant::now() + random_time(&mut testbed.rng, &duration);
                scheduled.active = Some((number, injected, impaired));
            }
            Err(reason) => {
                scheduled.next = Instant::now() + random_time(&mut testbed.rng, &RETRY_PAUSE);
                if self.refusals.len() < REFUSALS_MAX {
                    self.refusals.push(format!("{}: {reason}", scheduled.name));
                }
            }
        }
    }
}

impl ScheduledNemesis {
    /// Removes the fault in force, if there is one.
    async fn end(&mut self, testbed: &mut Testbed) {
        let Some((number, injected, _impaired)) = self.active.take() else { return };
        let evidence = self.nemesis.end(testbed).await;
        note(
            testbed,
            testbed.recorder.now(),
            &self.name,
            number,
            Phase::End,
            Injected { evidence, ..injected },
        );
    }
}

fn note(testbed: &Testbed, at: Micros, name: &str, number: u32, phase: Phase, fault: Injected) {
    let Injected { members, evidence, detail } = fault;
    let name = name.to_owned();
    testbed.recorder.note(Record::Fault(Fault { at, name, number, members, phase, evidence, detail }));
}

fn random_time(rng: &mut fastrand::Rng, range: &RangeInclusive<Duration>) -> Duration {
    let ms = |time: &Duration| u64::try_from(time.as_millis()).expect("at most some minutes");
    Duration::from_millis(rng.u64(ms(range.start())..=ms(range.end())))
}
