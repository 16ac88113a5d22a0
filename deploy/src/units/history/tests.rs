//! Runs seeded sequences of commands against a model. `tests/machines/test_model.py` does the same under systemd.

use kenger_types::rollout::Evidence;
use serde_json::{from_value, json};
use sha2::{Digest, Sha256};

use super::*;
use crate::units::release::legacy;

impl History {
    fn empty() -> Self {
        Self { releases: Vec::new(), rollouts: Vec::new(), stable: None, now_ms: 0 }
    }

    /// Adds a record as release 0.4 has written it.
    fn add(&mut self, version: &ServiceVersion) {
        let release = json!({
            "namespace": "shop", "version": version, "started_at_ms": self.next_time_ms(), "user": "shop",
            "directory": "/srv/shop", "files": {},
        });
        self.releases.retain(|release| release.version != *version);
        self.releases.insert(0, legacy::migrate(release.to_string().as_bytes(), |_| None).unwrap());
    }

    /// Acts as the cluster, which remembers ten rollouts.
    fn roll_out(&mut self, to: &ServiceVersion, state: RolloutState) {
        if let Some(from) = self.stable.as_ref().filter(|from| *from != to) {
            let rollout = json!({
                "id": self.rollouts.first().map_or(1, |last| last.id.0 + 1), "with": [], "from": from, "to": to,
                "steps": [100], "settings": {}, "by": "", "state": state, "step": 1, "share": 0, "reason": "",
                "evidence": Evidence::default(),
                "started_at": "2026-01-01T00:00:00Z", "changed_at": "2026-01-01T00:00:00Z",
            });
            self.rollouts.insert(0, from_value(rollout).unwrap());
            self.rollouts.truncate(10);
        }
        if state == RolloutState::Done {
            self.stable = Some(to.clone());
        }
    }

    fn deploy(&mut self, version: &ServiceVersion, state: Option<RolloutState>, is_watched: bool) {
        self.begin_change();
        self.add(version);
        self.releases[0].is_presumed_good = false;
        state.inspect(|state| self.roll_out(version, *state));
        match state {
            _ if !is_watched => {}
            Some(RolloutState::Done) => self.confirm(version, false),
            _ => {
                self.releases.remove(0);
                self.record_failure();
            }
        }
    }

    fn roll_back(&mut self) {
        self.settle();
        match self.plan() {
            Some(Plan::Start(version)) => {
                self.roll_out(&version, RolloutState::Done);
                self.confirm(&version, true);
            }
            Some(Plan::EndCanary(rollout)) => {
                self.releases.retain(|release| release.version != rollout.to);
                self.confirm(&rollout.from, true);
            }
            Some(Plan::Stay(_) | Plan::Offer(_)) | None => {}
        }
    }
}

#[test]
fn a_version_that_failed_or_was_rolled_back_never_returns() {
    for seed in 0..500_u32 {
        let mut history = History::empty();
        let mut good = vec!["first".parse().unwrap()];
        history.deploy(&good[0], Some(RolloutState::Done), true);
        let mut is_restored = false;
        let mut has_leftovers = false;
        let mut has_just_failed = false;

        for (step, random) in Sha256::digest(seed.to_le_bytes()).into_iter().enumerate() {
            let version: ServiceVersion = format!("v{step}").parse().unwrap();
            let is_watched = random >= 64;
            match random % 9 {
                0 | 1 => {
                    history.deploy(&version, Some(RolloutState::Done), is_watched);
                    good.push(version);
                    is_restored = false;
                    has_leftovers = false;
                    has_just_failed = false;
                }
                kind @ (2 | 3) => {
                    history.deploy(&version, (kind == 2).then_some(RolloutState::RolledBack), is_watched);
                    has_leftovers |= !is_watched;
                    has_just_failed = !has_leftovers;
                }
                // A failure on another machine.
                4 => history.roll_out(&version, RolloutState::Aborted),
                5 => {
                    history.now_ms += 2 * FAILURE_WINDOW_MS;
                    has_just_failed = false;
                }
                _ => {
                    history.roll_back();
                    let has_cleaned_up = has_leftovers && history.stable.as_ref() == good.last();
                    if good.len() > 1 && !is_restored && !has_cleaned_up && !has_just_failed {
                        good.pop();
                        is_restored = true;
                    }
                    is_restored |= has_cleaned_up;
                }
            }
            assert_eq!(history.stable.as_ref(), good.last(), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn a_rollback_of_an_earlier_release_or_another_machine_is_not_undone() {
    let [v1, v2, v3]: [ServiceVersion; 3] = ["v1", "v2", "v3"].map(|version| version.parse().unwrap());
    let mut legacy = History::empty();
    for version in [&v1, &v2, &v1] {
        legacy.add(version);
        legacy.roll_out(version, RolloutState::Done);
    }
    legacy.roll_back();
    assert_eq!(legacy.stable.as_ref(), Some(&v1));

    let mut skipped = History::empty();
    skipped.deploy(&v1, Some(RolloutState::Done), true);
    skipped.deploy(&v2, Some(RolloutState::Done), true);
    skipped.roll_out(&v1, RolloutState::Done);
    skipped.deploy(&v3, Some(RolloutState::Done), true);
    assert_eq!(skipped.plan(), Some(Plan::Start(v1.clone())));

    for state in [RolloutState::RolledBack, RolloutState::Aborted] {
        skipped.roll_out(&v2, state);
        skipped.now_ms = skipped.rollouts[0].changed_at.unix_ms();
        assert_eq!(skipped.plan(), Some(Plan::Offer(v1.clone())));
    }
}

#[test]
fn a_second_rollback_changes_nothing() {
    let [v1, v2, v3]: [ServiceVersion; 3] = ["v1", "v2", "v3"].map(|version| version.parse().unwrap());
    // v3 has won, has lost while no command was watching, or has not registered.
    for state in [Some(RolloutState::Done), Some(RolloutState::Aborted), None] {
        let mut history = History::empty();
        for version in [&v1, &v2] {
            history.deploy(version, Some(RolloutState::Done), true);
        }
        history.deploy(&v3, state, false);

        history.roll_back();
        assert_eq!(history.stable.as_ref(), Some(&v2));
        history.settle();
        assert_eq!(history.plan(), Some(Plan::Stay(v2.clone())), "{state:?}");
    }
}

#[test]
fn a_restored_version_is_stored_as_earlier_releases_read_it() {
    let restored = Outcome::Restored(());
    assert_eq!(json!(restored), json!({"restored": null}));
    assert_eq!(from_value::<Outcome>(json!(restored)).unwrap(), restored);
}
