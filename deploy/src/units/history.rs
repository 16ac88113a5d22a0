//! Records what has become of each version on this machine, and chooses the target of a rollback from that.

use kenger_types::ServiceVersion;
use kenger_types::rollout::{Rollout, RolloutState};

use super::release::{Outcome, Release};
use crate::Result;
use crate::driver::registry::Registry;
use crate::process::env;

/// How long a rollback refers to a deployment that has failed.
const FAILURE_WINDOW_MS: u64 = 600_000;

pub(super) struct History {
    /// The latest first, as are the rollouts.
    pub(super) releases: Vec<Release>,
    pub(super) rollouts: Vec<Rollout>,
    stable: Option<ServiceVersion>,
    now_ms: u64,
}

/// What a rollback does.
#[derive(Debug, PartialEq)]
pub(super) enum Plan {
    Start(ServiceVersion),
    EndCanary(Box<Rollout>),
    /// This version is the result of a rollback already.
    Stay(ServiceVersion),
    /// A deployment has just failed, and has put everything back. This earlier version starts only if it is named.
    Offer(ServiceVersion),
}

impl History {
    pub(super) async fn read(registry: &Registry) -> Result<Self> {
        Ok(Self {
            rollouts: if registry.read().await?.is_some() { registry.rollouts().await? } else { Vec::new() },
            stable: registry.stable_version().await?,
            releases: Release::all(&registry.namespace)?,
            now_ms: env::unix_ms(),
        })
    }

    /// Applies a change, and saves the releases that it affects.
    pub(super) async fn update(registry: &Registry, change: impl FnOnce(&mut Self)) -> Result<Self> {
        let mut history = Self::read(registry).await?;
        let record =
            |release: &Release| (release.version.clone(), release.started_at_ms, release.outcome.clone());
        let before: Vec<_> = history.releases.iter().map(record).collect();

        change(&mut history);
        history
            .releases
            .iter()
            .filter(|release| !before.contains(&record(release)))
            .try_for_each(Release::save)?;
        Ok(history)
    }

    /// Returns a time that sorts after all releases, even if the clock was set back.
    pub(super) fn next_time_ms(&self) -> u64 {
        self.releases.first().map_or(0, |latest| latest.started_at_ms + 1).max(self.now_ms)
    }

    /// Records what the cluster has decided while no command was watching.
    pub(super) fn settle(&mut self) {
        for (age, release) in self.releases.iter_mut().filter(|release| !release.is_pending).enumerate() {
            let is_undecided = release.outcome == Outcome::Undecided;
            let is_stable = self.stable.as_ref() == Some(&release.version);
            if is_stable && !release.outcome.is_good() && (is_undecided || age == 0) {
                release.outcome = Outcome::Served;
            } else if is_undecided {
                release.outcome = verdict(&self.rollouts, release);
            }
        }

        // The cluster has returned to an earlier version.
        let stable = self.releases.iter().position(|release| self.stable.as_ref() == Some(&release.version));
        let Some((later, [stable, ..])) = stable.map(|age| self.releases.split_at_mut(age)) else { return };
        for release in later {
            if stable.outcome.is_good() && (release.outcome.is_good() || release.outcome == Outcome::Reverted)
            {
                release.outcome = Outcome::Reverted;
                stable.outcome = Outcome::Restored(());
            }
        }
    }

    /// Precedes each other change of the application. The next rollback then no longer refers to an earlier failure.
    pub(super) fn begin_change(&mut self) {
        self.settle();
        for release in &mut self.releases {
            if matches!(release.outcome, Outcome::Kept { .. }) {
                release.outcome = Outcome::Served;
            }
        }
    }

    /// Records that a deployment has failed, if it has left no release behind.
    pub(super) fn record_failure(&mut self) {
        if let Some(latest) = self.releases.first_mut().filter(|latest| latest.outcome == Outcome::Served) {
            latest.outcome = Outcome::Kept { at_ms: self.now_ms };
        }
    }

    /// Records that a version has become the stable one.
    pub(super) fn confirm(&mut self, version: &ServiceVersion, is_rollback: bool) {
        let Some(age) = self.releases.iter().position(|release| release.version == *version) else { return };
        // A later command has overtaken this one.
        if self.stable.as_ref().is_some_and(|stable| stable != version) {
            return;
        }

        if is_rollback {
            self.stable = Some(version.clone());
            self.settle();
            self.releases[age].outcome = Outcome::Restored(());
        } else if !self.releases[age].outcome.is_good() {
            self.releases[age].outcome = Outcome::Served;
        }

        // The next deployment may have begun already, and remains the latest.
        if is_rollback || self.releases[..age].iter().any(|later| later.outcome.is_good()) {
            self.releases[age].started_at_ms = self.next_time_ms();
            self.releases[..=age].rotate_right(1);
        }
    }

    /// Plans a rollback while no rollout is active. Returns `None` if no earlier version is good.
    pub(super) fn plan(&self) -> Option<Plan> {
        let (latest, earlier) = self.releases.split_first()?;
        let rollout = self.rollouts.iter().find(|rollout| rollout.to == latest.version);
        if let Some(failed) = rollout.filter(|_| latest.outcome == Outcome::Failed) {
            return Some(Plan::EndCanary(failed.clone().into()));
        }
        if let Some(stable) = self.stable.clone().filter(|stable| *stable != latest.version) {
            return Some(Plan::Start(stable));
        }

        let last = self.rollouts.first();
        let is_recent = |at_ms| self.now_ms.abs_diff(at_ms) < FAILURE_WINDOW_MS;
        let has_just_failed = |last: &Rollout| {
            matches!(last.state, RolloutState::RolledBack | RolloutState::Aborted)
                && last.from == latest.version
                && is_recent(last.changed_at.unix_ms())
        };
        let previous =
            earlier.iter().find(|release| release.outcome.is_good()).map(|release| release.version.clone());
        Some(match &latest.outcome {
            Outcome::Restored(()) => Plan::Stay(latest.version.clone()),
            Outcome::Kept { at_ms } if is_recent(*at_ms) => Plan::Offer(previous?),
            // It may have been deployed on another machine.
            _ if last.is_some_and(has_just_failed) => Plan::Offer(previous?),
            _ => Plan::Start(previous?),
        })
    }
}

/// Returns the outcome of the last rollout that a version took part in.
fn verdict(rollouts: &[Rollout], release: &Release) -> Outcome {
    let version = &release.version;
    let appearances = || rollouts.iter().rev().flat_map(|rollout| [&rollout.from, &rollout.to]);
    let is_earlier = |other| appearances().find(|first| [version, other].contains(first)) == Some(other);

    match rollouts.iter().find(|rollout| rollout.from == *version || rollout.to == *version) {
        None if release.is_presumed_good => Outcome::Served,
        None => Outcome::Undecided,
        Some(last) if last.to == *version => match last.state {
            RolloutState::Done => Outcome::Served,
            state if state.is_active() => Outcome::Undecided,
            _ => Outcome::Failed,
        },
        Some(last) if last.state == RolloutState::Done && is_earlier(&last.to) => Outcome::Reverted,
        Some(_) => Outcome::Served,
    }
}

#[cfg(test)]
mod tests;
