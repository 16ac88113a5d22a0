//! `rollout wait`

use std::iter;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{Extended, NamespaceName, Revision, text};
use tokio::time::Instant;

use super::release::{account, find, path_lines, suggestion, summary, verdict};
use crate::clock;
use crate::command::gateway::check_rollout_is_followed;
use crate::error::CommandError;
use crate::output::{Format, Output};

/// Interval between two reads of a rollout.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// The verdict and the time left are printed this often, so that a CI log shows what it waits for.
const VERDICT_INTERVAL: Duration = Duration::from_secs(10);
/// The same while the rollout is blocked, and its verdict stands. CI services end a job that is silent for ten minutes.
const BLOCKED_VERDICT_INTERVAL: Duration = Duration::from_secs(300);

/// Waits for the end of a rollout, by default of the last one.
pub(super) async fn wait(
    client: &Client,
    ns: &NamespaceName,
    id: Option<Revision>,
    output: Output,
) -> Result<(), CommandError> {
    let mut progress = Progress { output, ..Progress::new(id) };
    loop {
        let rollout = progress.poll(client, ns).await?;
        match rollout.state {
            RolloutState::Done => return Ok(()),
            RolloutState::RolledBack | RolloutState::Aborted => return Err(failure(ns, &rollout)),
            _ => tokio::time::sleep(WAIT_INTERVAL).await,
        }
    }
}

/// Prints the changes of one rollout.
#[derive(Debug)]
pub struct Progress {
    id: Option<Revision>,
    output: Output,
    shown: Option<Rollout>,
    shown_summary: String,
    shown_paths: Vec<String>,
    has_suggested: bool,
    printed_at: Instant,
}

impl Progress {
    /// Follows the rollout with this id, by default the last one.
    pub fn new(id: Option<Revision>) -> Self {
        Self {
            id,
            output: Output::new(Format::Table, false),
            shown: None,
            shown_summary: String::new(),
            shown_paths: Vec::new(),
            has_suggested: false,
            printed_at: Instant::now(),
        }
    }

    /// Reads the rollout, and prints what is new.
    ///
    /// # Errors
    /// The registry or the output is unavailable, or a gateway follows another cluster.
    pub async fn poll(&mut self, client: &Client, ns: &NamespaceName) -> Result<Rollout, CommandError> {
        let (found, latest) = find(client, ns, false).await?;
        // Meanwhile, another one may have begun.
        let id = *self.id.get_or_insert(latest.id);
        let account = account(&found, &[]).filter(|_| latest.id == id);
        let rollout = match found.inner.rollouts.into_iter().skip(1).find(|rollout| rollout.id == id) {
            Some(earlier) => earlier.into(),
            None => Extended { inner: latest, extension: found.extension },
        };

        let has_changed = self.shown.as_ref() != Some(&rollout.inner);
        // The share in effect can change without the rollout. JSON has a line for each change of the rollout.
        let summary = summary(&rollout, account.as_ref());
        if has_changed || (summary != self.shown_summary && !self.output.is_json()) {
            let at = if has_changed { rollout.changed_at } else { clock::now() };
            self.output.line(&rollout, || format!("{at}  {summary}"))?;
            self.shown = Some(rollout.inner.clone());
            self.shown_summary = summary;
        }
        if let Some(lines) = suggestion(&rollout.extension).filter(|_| !self.has_suggested) {
            lines.lines().for_each(|line| self.output.remark(&format!("  {line}")));
            self.has_suggested = true;
        }
        if is_verdict_due(rollout.state, has_changed, self.printed_at.elapsed())
            && let Some(verdict) = verdict(&rollout, &rollout.extension)
        {
            let left = rollout
                .extension
                .seconds_left
                .map(|left| format!(" (about {} left)", text::age(left.into())));
            self.output.remark(&format!("  verdict: {verdict}{}", left.unwrap_or_default()));
            self.printed_at = Instant::now();
        }

        if rollout.state == RolloutState::Blocked {
            let mut lines = Vec::new();
            for (service, paths) in account.iter().flat_map(|account| &account.paths_to_accept) {
                let about = if rollout.with.is_empty() { String::new() } else { format!(" on {service}") };
                lines.extend(path_lines(&format!("  changed{about}"), paths).lines().map(str::to_owned));
            }
            lines
                .iter()
                .filter(|line| !self.shown_paths.contains(line))
                .for_each(|line| self.output.remark(line));
            self.shown_paths = lines;
        }

        if rollout.state == RolloutState::Done || (has_changed && rollout.state.is_active()) {
            let namespaces: Vec<_> = iter::once(ns).chain(&rollout.with).collect();
            check_rollout_is_followed(client, &namespaces).await?;
        }
        Ok(rollout.inner)
    }
}

fn is_verdict_due(state: RolloutState, has_changed: bool, since_last: Duration) -> bool {
    match state {
        RolloutState::Blocked => has_changed || since_last >= BLOCKED_VERDICT_INTERVAL,
        _ => since_last >= VERDICT_INTERVAL,
    }
}

fn failure(ns: &NamespaceName, rollout: &Rollout) -> CommandError {
    let Rollout { to, state, with, .. } = rollout;
    let again = if with.is_empty() {
        format!("; to try again: kengerctl rollout start {ns} --to {to} --again")
    } else {
        "; to try again, add `--again`".to_owned()
    };
    CommandError::RolloutFailed(format!("{} was {state}{again}", to.label()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_rollout_shows_its_verdict_once_and_then_rarely() {
        let after =
            |seconds, state, has_changed| is_verdict_due(state, has_changed, Duration::from_secs(seconds));
        assert!(after(0, RolloutState::Blocked, true));
        assert!(!after(120, RolloutState::Blocked, false));
        assert!(after(300, RolloutState::Blocked, false));
        assert!(after(10, RolloutState::Running, false));
    }
}
