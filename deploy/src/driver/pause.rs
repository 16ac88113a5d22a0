//! A failed deployment that waits for the operator.
//!
//! Once a job or the new version has run, the data may no longer suit the old version, and the new one may be migrating it. So a
//! stopped old version stays stopped, and a new one that runs keeps running. The cluster lists the pause as a problem.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::inventory::{PauseCause, PauseReport, PausedDeployment};
use kenger_types::{ErrorCode, ServiceVersion};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::registry::Registry;
use crate::process::terminal::warn;

/// A new version that awaits a further restart after this many is in a crash loop. With Docker and systemd, they take some seconds.
pub(crate) const CRASH_LOOP_RESTARTS: u64 = 7;
/// How long a registry that does not respond delays a deployment for a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// An error may quote a line of any length.
const CAUSE_MAX_CHARS: usize = 400;

/// What the user has declared for a version that fails after it or its job has run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnFailure {
    /// Leave the old version stopped, and the new one running
    #[default]
    Pause,
    /// The old version is safe on the new one's data, so go back
    Rollback,
}

/// What a failure has left on this machine.
pub(crate) struct Pause {
    pub(crate) activity: Activity,
    /// The version that the rollback command brings back.
    pub(crate) old: Option<ServiceVersion>,
    pub(crate) is_old_stopped: bool,
    /// False for an application without a port.
    pub(crate) is_site: bool,
    /// Stops the new version until the next deployment or rollback. `None` if no part of it runs.
    pub(crate) stop_command: Option<String>,
}

/// What the new version does during a pause.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Activity {
    Stopped,
    Running,
    /// It or a worker has exited, and its supervisor starts it again.
    Restarting,
}

impl Pause {
    /// `serving` has the versions whose nodes get requests, or is `None` if the registry does not respond.
    pub(super) fn advice(
        &self,
        new: &ServiceVersion,
        serving: Option<&BTreeSet<String>>,
        rollback_command: &str,
    ) -> String {
        let is_served = serving.is_some_and(|serving| serving.contains(new.as_str()));
        let site = match serving {
            None => "It is unknown whether the site is up".to_owned(),
            Some(serving) if serving.is_empty() => "The site is down".to_owned(),
            Some(serving) => format!("The site is up, with {}", Vec::from_iter(serving.clone()).join(", ")),
        };

        let mut lines = Vec::from_iter(self.is_site.then_some(site));
        lines.extend(match self.activity {
            Activity::Running if !is_served => Some(format!(
                "{new} keeps running, because it may be migrating. To wait for it, run this command again"
            )),
            Activity::Restarting if !is_served => Some(format!(
                "{new} keeps restarting, in case the cause passes. To try again, run this command again"
            )),
            _ => None,
        });
        if let Some(old) = self.old.as_ref().filter(|_| self.is_old_stopped) {
            lines.push(format!("{old} stays stopped, because {new} or its job may have changed the data"));
            if let Some(command) = &self.stop_command {
                lines.push(format!("Before you restore data, stop {new}: {command}"));
            }
        }
        lines.push(match &self.old {
            Some(_) if !self.is_old_stopped => {
                format!("Deploy a fixed version, or remove this one: {rollback_command}")
            }
            Some(old) => {
                format!(
                    "Deploy a fixed version. Or, if {old} works with that data, go back: {rollback_command}"
                )
            }
            None => "Deploy a fixed version. There is none to go back to".to_owned(),
        });
        lines.join("\n")
    }
}

/// Lists a deployment as a problem of the cluster. Only the first line of the `error` is sent; the others quote the application's log.
pub(crate) async fn report_pause(
    registry: &Registry,
    new: &ServiceVersion,
    error: &str,
    rollback_command: Option<String>,
) {
    let line = error.lines().next().unwrap_or_default();
    let subject = format!("{} {new} ", registry.namespace);
    let line = line.strip_prefix(&subject).map_or_else(|| line.to_owned(), |rest| format!("it {rest}"));
    let cause = line.chars().filter(|char| !char.is_control()).take(CAUSE_MAX_CHARS).collect();
    report(registry, Some(PausedDeployment::new(new.clone(), PauseCause::Failure(cause), rollback_command)))
        .await;
}

/// Is called before the old version stops, because a command that is killed later can report nothing. The deployment
/// becomes a problem unless it ends within the `gap`.
pub(crate) async fn announce_pause(
    registry: &Registry,
    new: &ServiceVersion,
    gap: Duration,
    rollback_command: String,
) {
    let cause = PauseCause::UnfinishedAfterSeconds(gap.as_secs().try_into().unwrap_or(u32::MAX));
    report(registry, Some(PausedDeployment::new(new.clone(), cause, Some(rollback_command)))).await;
}

/// Ends the problem of this machine's pause, if there is one.
pub(crate) async fn retract_pause(registry: &Registry) {
    report(registry, None).await;
}

async fn report(registry: &Registry, pause: Option<PausedDeployment>) {
    let report = PauseReport::new(registry.namespace.clone(), pause);
    match timeout(REPORT_TIMEOUT, registry.client.report_pause(&report)).await {
        Ok(Ok(())) => {}
        // The namespace is gone, or a member is not upgraded yet.
        Ok(Err(error)) if error.is_not_found() || error.code() == Some(ErrorCode::PathNotFound) => {}
        _ => warn(
            "cannot tell the registry whether this deployment is paused, so its list of problems may be wrong",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(activity: Activity, is_site: bool, serving: Option<&[&str]>) -> String {
        let old = Some("v1".parse().unwrap());
        let stop_command = (activity != Activity::Stopped).then(|| "stop".to_owned());
        let pause = Pause { activity, old, is_old_stopped: true, is_site, stop_command };
        let serving = serving.map(|all| all.iter().map(ToString::to_string).collect());
        pause.advice(&"v2".parse().unwrap(), serving.as_ref(), "undo")
    }

    #[test]
    fn the_advice_says_whether_the_site_is_down() {
        assert_eq!(
            advice(Activity::Stopped, true, Some(&[])),
            "The site is down\nv1 stays stopped, because v2 or its job may have changed the data\n\
             Deploy a fixed version. Or, if v1 works with that data, go back: undo"
        );

        let running = |serving| advice(Activity::Running, true, serving);
        assert!(running(Some(&[])).starts_with("The site is down\nv2 keeps running"));
        assert!(running(Some(&["v2"])).starts_with("The site is up, with v2\nv1 stays stopped"));
        assert!(running(None).starts_with("It is unknown whether the site is up\nv2 keeps running"));
    }

    #[test]
    fn a_version_that_restarts_must_be_stopped_before_a_restore() {
        let advice = advice(Activity::Restarting, false, Some(&[]));
        assert!(advice.starts_with("v2 keeps restarting"), "{advice}");
        assert!(advice.contains("\nBefore you restore data, stop v2: stop\n"), "{advice}");
    }
}
