//! Injects two random faults at a time, of all that this machine supports.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::interface::{Entry, Injected, Nemesis};
use super::members::sorted;
use crate::actors::{Setup, Testbed};
use crate::harness::MemberId;
use crate::history::Timers;

const FAULTS_AT_A_TIME: usize = 2;

pub(super) struct Mix {
    all: Vec<(Entry, Box<dyn Nemesis>)>,
    /// Indexes of the nemeses whose faults are in force.
    active: Vec<usize>,
    impaired: Vec<MemberId>,
}

impl Mix {
    pub(super) fn boxed(entries: Vec<Entry>) -> Box<dyn Nemesis> {
        let all = entries.into_iter().map(|entry| {
            let nemesis = (entry.create)();
            (entry, nemesis)
        });
        Box::new(Self { all: all.collect(), active: Vec::new(), impaired: Vec::new() })
    }
}

impl Nemesis for Mix {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            let (mut supported, mut reasons) = (Vec::new(), Vec::new());
            for (entry, mut nemesis) in std::mem::take(&mut self.all) {
                match nemesis.prepare(setup).await {
                    Ok(()) => supported.push((entry, nemesis)),
                    Err(reason) => {
                        crate::harness::skip(entry.name, &reason);
                        reasons.push(reason);
                    }
                }
            }
            self.all = supported;
            if self.all.len() < FAULTS_AT_A_TIME { Err(reasons.join("; ")) } else { Ok(()) }
        })
    }

    /// Returns the duration of the fault that takes longest.
    fn duration(&self, timers: &Timers) -> RangeInclusive<Duration> {
        let durations = self.active.iter().map(|index| self.all[*index].1.duration(timers));
        let longest = durations.max_by_key(|duration| *duration.end());
        longest.unwrap_or(Duration::from_secs(2)..=Duration::from_secs(6))
    }

    fn impaired(&self, _testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        self.impaired.clone()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            self.impaired.clear();
            let mut order: Vec<_> = (0..self.all.len()).collect();
            testbed.rng.shuffle(&mut order);
            let (mut members, mut details, mut evidence) = (Vec::new(), Vec::new(), Some(Vec::new()));
            for index in order {
                let (entry, nemesis) = &mut self.all[index];
                // A fault that is impossible now is replaced by the next one.
                let Ok(injected) = nemesis.begin(testbed).await else { continue };
                self.active.push(index);
                self.impaired.extend(nemesis.impaired(testbed, &injected));
                members.extend(injected.members);
                details.push(format!("{} ({})", entry.name, injected.detail));
                evidence = evidence.zip(injected.evidence).map(|(mut lines, line)| {
                    lines.push(format!("{}: {line}", entry.name));
                    lines
                });
                if self.active.len() == FAULTS_AT_A_TIME {
                    break;
                }
            }
            if self.active.is_empty() {
                return Err("no fault is possible now".to_owned());
            }
            let mut members = sorted(members);
            members.dedup();
            let evidence = evidence.map(|lines| lines.join("; "));
            Ok(Injected { members, evidence, detail: details.join(" and ") })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let mut evidence = Some(Vec::new());
            // In reverse order: the second fault may have ended a member that the first one must find
            // running.
            for index in std::mem::take(&mut self.active).into_iter().rev() {
                let line = self.all[index].1.end(testbed).await;
                evidence = evidence.zip(line).map(|(mut lines, line)| {
                    lines.push(line);
                    lines
                });
            }
            evidence.map(|lines| lines.join("; "))
        })
    }
}
