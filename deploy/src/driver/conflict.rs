//! Decides what a deployment does about the rollouts that its namespace has already.

use kenger_types::rollout::Rollout;
use kenger_types::{Revision, ServiceVersion};

use super::backend::{Options, Tool};
use super::registry::{Registry, is_switch};
use crate::run::standing::defeat;
use crate::{CommandError, Result};

impl Tool {
    fn advice_to_wait(self, rival: &ServiceVersion) -> String {
        let flag = if self == Self::Deploy { " with --wait" } else { "" };
        format!(
            "the rollout of {} has not ended; wait for it{flag}, or abort it with --replace",
            rival.label()
        )
    }
}

/// Returns [`Options::replace`] for `kenger deploy`, before anything changes. `is_asked`: the operator allows an abort.
pub(crate) async fn may_replace(registry: &Registry, is_asked: bool) -> Result<bool> {
    match registry.active_rollout().await? {
        Some(active) => Ok(is_asked || registry.gives_way(&active).await?),
        None => Ok(is_asked),
    }
}

/// Says why `kenger-release` needs `--replace` to abort a rollout. Not even a switch aborts it unasked, because the file may choose
/// stop-first by accident.
pub(crate) async fn objection_to_abort(registry: &Registry, rival: &Rollout) -> Result<Option<String>> {
    let is_orphan = is_switch(rival) || !registry.has_online_node(&rival.to).await?;
    let gives_way = is_orphan || registry.gives_way(rival).await?;
    Ok((!gives_way).then(|| Tool::Release.advice_to_wait(&rival.to)))
}

/// What a version does about the active rollout when it is about to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    /// There is none, or it will not be touched because the version is rejected.
    Proceed,
    /// It is the version's own.
    Join(Revision),
    /// It continues while the version starts, so that a failed start aborts nothing.
    StartBeside,
    Abort,
}

/// `rollouts` begins with the latest.
pub(super) fn course(
    rollouts: &[Rollout],
    version: &ServiceVersion,
    options: Options,
    tool: Tool,
) -> Result<Course> {
    let Some(active) = rollouts.iter().find(|rollout| rollout.state.is_active()) else {
        return Ok(Course::Proceed);
    };
    let has_lost = defeat(rollouts, version.as_str()).is_some();
    let may_abort = options.is_immediate || options.replace;

    Ok(if active.to == *version {
        Course::Join(active.id)
    } else if active.from == *version {
        if options.is_immediate { Course::Abort } else { Course::StartBeside }
    } else if may_abort && !has_lost {
        Course::StartBeside
    } else if has_lost && !options.again && !options.is_immediate {
        Course::Proceed
    } else if may_abort {
        // The nodes of a version that has lost would stop themselves.
        Course::Abort
    } else {
        return Err(CommandError::Conflict(tool.advice_to_wait(&active.to)));
    })
}

#[cfg(test)]
mod tests {
    use kenger_types::rollout::Evidence;

    use super::*;
    use Course::{Abort, Join, Proceed, StartBeside};

    fn rollout(id: u64, to: &str, state: &str) -> Rollout {
        let rollout = serde_json::json!({
            "id": id, "with": [], "from": "stable", "to": to, "steps": [100], "settings": {}, "by": "", "state": state,
            "step": 1, "share": 0, "reason": "", "evidence": Evidence::default(),
            "started_at": "1970-01-01T00:00:00Z", "changed_at": "1970-01-01T00:00:00Z",
        });
        serde_json::from_value(rollout).unwrap()
    }

    #[test]
    fn a_rollout_is_aborted_only_on_request_and_as_late_as_possible() {
        let rollouts = [rollout(2, "canary", "running"), rollout(1, "loser", "rolled_back")];
        let join = Join(rollouts[0].id);
        for (version, flags, expected) in [
            ("canary", "", Some(join)),
            ("canary", "now replace", Some(join)),
            ("stable", "", Some(StartBeside)),
            ("stable", "replace", Some(StartBeside)),
            ("stable", "now", Some(Abort)),
            ("new", "", None),
            ("new", "again", None),
            ("new", "replace", Some(StartBeside)),
            ("new", "now", Some(StartBeside)),
            ("loser", "", Some(Proceed)),
            ("loser", "replace", Some(Proceed)),
            ("loser", "again", None),
            ("loser", "again replace", Some(Abort)),
            ("loser", "now", Some(Abort)),
        ] {
            let options = Options {
                is_immediate: flags.contains("now"),
                is_rollback: false,
                skips_jobs: false,
                again: flags.contains("again"),
                replace: flags.contains("replace"),
            };
            let course = |rollouts| course(rollouts, &version.parse().unwrap(), options, Tool::Deploy).ok();
            assert_eq!(course(&rollouts), expected, "{version} {flags}");
            assert_eq!(course(&rollouts[1..]), Some(Proceed), "{version} {flags}");
        }
    }
}
