//! Gives the stable version the clients of the paths that hold a rollout.
//!
//! That also ends the evidence about those paths. So unless a change is certain, the canary gets a path back after a pause, until its
//! next bad response. Each pause is twice as long as the one before.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::step_report::StepReport;

use super::pace::GAP_SECONDS;
use crate::compare::breadth::FEW_PATHS;
use crate::compare::gap::{Gap, GapKind};
use crate::measure::ledger::Ledger;
use crate::measure::meter::{OTHER_PATHS, without_query};

const FIRST_PAUSE_SECONDS: u32 = 60;

#[derive(Debug, Default)]
pub(crate) struct Diversion(BTreeMap<String, Pause>);

#[derive(Debug)]
struct Pause {
    seconds: u32,
    seconds_left: u32,
}

impl Diversion {
    /// Must be called once a second during a hold. Returns the paths to divert.
    pub(crate) fn update(
        &mut self,
        gaps: &[Gap],
        ledger: &Ledger,
        diverted: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let mut before = std::mem::take(&mut self.0);
        for gap in gaps {
            let Some(name) = gap.subject.name().map(|name| without_query(name)) else { continue };
            // The hold may have another cause, such as an outage. New failures still get their chance to roll back.
            let is_new = gap.seconds < GAP_SECONDS && !before.contains_key(name) && !diverted.contains(name);
            if is_new && gap.kind != GapKind::Changed {
                continue;
            }

            let pause = self.0.entry(name.to_owned()).or_insert_with(|| {
                let first = Pause { seconds: FIRST_PAUSE_SECONDS, seconds_left: FIRST_PAUSE_SECONDS };
                let pause = before.remove(name).unwrap_or(first);
                Pause { seconds_left: pause.seconds_left.saturating_sub(1), ..pause }
            });

            // Checks continue without clients.
            if !gap.subject.is_path() || (gap.kind == GapKind::Changed && gap.is_certain) {
                pause.seconds_left = pause.seconds;
            } else if pause.seconds_left == 0 && gap.has_grown(ledger) {
                pause.seconds = pause.seconds.saturating_mul(2);
                pause.seconds_left = pause.seconds;
            }
        }

        let paused = self.0.iter().filter(|(name, pause)| pause.seconds_left > 0 && *name != OTHER_PATHS);
        let names = paused.flat_map(|(name, _)| self.directory(name).into_iter().chain([name.clone()]));
        BTreeSet::from_iter(names).into_iter().take(StepReport::PATHS_MAX).collect()
    }

    /// Returns the pattern for a path's directory if more than a few paths in it hold. Each article of a wiki is a separate path,
    /// and the next one would fail too.
    fn directory(&self, name: &str) -> Option<String> {
        let own = parent(name)?;
        let siblings = self.0.keys().filter(|other| parent(other) == Some(own));
        (siblings.count() > FEW_PATHS).then(|| format!("{own}/**"))
    }
}

/// Paths at the top level have nothing in common, so they have no parent.
fn parent(name: &str) -> Option<&str> {
    let (parent, _) = name.trim_end_matches('/').rsplit_once('/')?;
    parent.contains('/').then_some(parent)
}
