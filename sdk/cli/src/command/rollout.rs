//! The command `rollout`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::iter;
use std::time::Duration;

use kenger_sdk::{Client, Consistency, NodeQuery};
use kenger_types::api::{NamespaceRollouts, RolloutNow, RolloutSelect, RolloutStart};
use kenger_types::rollout::{ANSWERS_MIN, Evidence, Replacement, Rollout, RolloutState, Tally};
use kenger_types::traffic::percent;
use kenger_types::{NamespaceName, NodeStatus, Revision};

use super::gateway::check_rollout_is_followed;
use super::top::requests_per_second;
use super::{consistency, find_namespace, remark_staleness};
use crate::args::{RolloutCommand, RolloutStartArgs, ServiceTarget};
use crate::clock;
use crate::error::CommandError;
use crate::output::{Output, Table, age, since};

/// Interval between two looks at a rollout.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// A version that fails all requests is rolled back after this time in seconds, and this many requests.
const FAILURE_SHOWS_AFTER: (f64, f64) = (4.0, 5.0);

pub(super) async fn run(
    client: &Client,
    command: RolloutCommand,
    output: Output,
) -> Result<(), CommandError> {
    let select = |ns: NamespaceName| RolloutSelect { ns, full: false };
    let (ns, rollout) = match command {
        RolloutCommand::Start(args) => return start(client, args, output).await,
        RolloutCommand::Status { ns, stale } => return status(client, &ns, stale.stale, output).await,
        RolloutCommand::Wait { ns, deadline: None } => return wait(client, &ns, None, output).await,
        RolloutCommand::Wait { ns, deadline: Some(deadline) } => {
            let waited = tokio::time::timeout(deadline, wait(client, &ns, None, output)).await;
            return waited.unwrap_or_else(|_| {
                let message = format!("the rollout has not ended yet; see `kengerctl rollout status {ns}`");
                Err(CommandError::Unconfirmed(message))
            });
        }
        RolloutCommand::List { ns, stale } => return list(client, ns.as_ref(), stale.stale, output).await,
        RolloutCommand::Pause { ns } => (ns.clone(), client.pause_rollout(&select(ns)).await?),
        RolloutCommand::Resume { ns } => (ns.clone(), client.resume_rollout(&select(ns)).await?),
        RolloutCommand::Promote { ns, full } => {
            (ns.clone(), client.promote_rollout(&RolloutSelect { ns, full }).await?)
        }
        RolloutCommand::Abort { ns } => (ns.clone(), client.abort_rollout(&select(ns)).await?),
    };
    output.done(&rollout, || format!("{}: {}", names(&ns, &rollout), summary(&rollout)))
}

/// Returns the names of all services of a release.
fn names(ns: &NamespaceName, rollout: &Rollout) -> String {
    iter::once(ns).chain(&rollout.with).map(NamespaceName::as_str).collect::<Vec<_>>().join(", ")
}

async fn start(client: &Client, args: RolloutStartArgs, output: Output) -> Result<(), CommandError> {
    let mut with = replacements(&args)?;
    let Replacement { ns, to, from } = with.remove(0);
    let body = RolloutStart {
        from,
        with,
        steps: args.steps,
        step_seconds: args.step_time,
        bake_seconds: args.bake_time,
        warm_up_seconds: args.warm_up,
        manual: args.manual,
        quiet_ok: args.quiet_ok,
        hold_new: args.hold_new,
        again: args.again,
        replace: args.replace,
        if_revision: args.condition.if_revision,
        ..RolloutStart::new(ns, to)
    };
    let rollout = client.start_rollout(&body).await?;
    if output.is_json() {
        output.done(&rollout, String::new)?;
    } else {
        let services = release(client, &body.ns, false).await?;
        let rates = requests_per_second(client).await?;
        output.done(&rollout, || plan(&services, &rates))?;
    }
    if args.wait { wait(client, &body.ns, Some(rollout.id), output).await } else { Ok(()) }
}

/// Reads the services of a new release, at least one.
fn replacements(args: &RolloutStartArgs) -> Result<Vec<Replacement>, CommandError> {
    let services = args.services.concat();
    let count = services.len();
    let old = args.from.concat();

    for (index, version) in old.iter().enumerate() {
        if let Some(ns) = version.ns.as_ref().filter(|ns| services.iter().all(|service| service.ns != **ns)) {
            return Err(CommandError::Usage(format!(
                "--from names {ns:?}, which is not part of this rollout"
            )));
        }
        if old[..index].iter().any(|earlier| earlier.ns == version.ns && earlier != version) {
            let message =
                "--from has several versions for one service; write --from NS=VERSION,OTHER=VERSION";
            return Err(CommandError::Usage(message.to_owned()));
        }
    }

    let replacement = |ServiceTarget { ns, to }| {
        let to = match (to, &args.to) {
            (Some(to), None) => to,
            (None, Some(to)) if count == 1 => to.clone(),
            _ => {
                return Err(CommandError::Usage(format!(
                    "name one new version of {ns}: `rollout start {ns} --to VERSION`, or for several services `rollout start \
                     {ns}=VERSION,OTHER=VERSION`"
                )));
            }
        };
        let own = old.iter().find(|old| old.ns.as_ref() == Some(&ns));
        let from = own.or_else(|| old.iter().find(|old| old.ns.is_none()));
        Ok(Replacement { from: from.map(|old| old.version.clone()), ns, to })
    };
    services.into_iter().map(replacement).collect()
}

/// Describes the steps of a new rollout. Times are those of the service with the fewest requests.
fn plan(services: &[NamespaceRollouts], rates: &BTreeMap<NamespaceName, f64>) -> String {
    let (mut text, mut slowest) = (String::new(), f64::INFINITY);
    let rollouts = services.iter().filter_map(|service| Some((&service.ns, service.rollouts.first()?)));
    for (ns, Rollout { from, to, id, .. }) in rollouts.clone() {
        let rate = rates.get(ns).copied().unwrap_or_default();
        slowest = slowest.min(rate);
        let (from, to) = (from.label(), to.label());
        let _ = writeln!(text, "{ns}: {from} to {to}, rollout {id}; {rate:.0} requests/s now");
    }
    let titles = [">STEP", ">SHARE", ">AT LEAST", ">A TOTAL FAILURE SHOWS AFTER"];
    // The last column needs the number of requests.
    let columns = if slowest > 0.0 { titles.len() } else { titles.len() - 1 };
    let mut table = Table::new(&titles[..columns]);
    for (_, Rollout { steps, settings, .. }) in rollouts.take(1) {
        for (step, share) in (1..).zip(steps.iter()) {
            let to_canary = slowest * f64::from(share.get()) / 10_000.0;
            let planned = if step == steps.count() { settings.bake_seconds } else { settings.step_seconds };
            let until_answered = if to_canary > 0.0 { ANSWERS_MIN as f64 / to_canary } else { 0.0 };
            let time = u64::from(planned).max(until_answered.round() as u64);
            let (seconds, requests) = FAILURE_SHOWS_AFTER;
            let shows = format!("{:.0}s", seconds + requests / to_canary);
            table.row([step.to_string(), share.to_string(), age(time), shows]);
        }
    }
    text + "\n" + table.render().trim_end()
}

async fn find(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
) -> Result<(NamespaceRollouts, Rollout), CommandError> {
    let found = client.rollouts(Some(ns), consistency(stale)).await?.data.into_iter().next();
    let last = found.and_then(|found| Some((found.rollouts.first().cloned()?, found)));
    let Some((rollout, found)) = last else {
        find_namespace(client, ns, stale).await?;
        return Err(CommandError::NotFound(format!("there was no rollout in {ns:?} yet")));
    };
    Ok((found, rollout))
}

/// Returns the namespace and the others of its last release, each with its rollout of that release alone. Skips namespaces that
/// the token does not allow.
async fn release(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
) -> Result<Vec<NamespaceRollouts>, CommandError> {
    let (found, Rollout { id, with, .. }) = find(client, ns, stale).await?;
    let all =
        if with.is_empty() { Vec::new() } else { client.rollouts(None, consistency(stale)).await?.data };
    let others = all.into_iter().filter(|other| with.contains(&other.ns));
    let mut services: Vec<_> = iter::once(found).chain(others).collect();
    services.iter_mut().for_each(|service| service.rollouts.retain(|rollout| rollout.id == id));
    services.retain(|service| !service.rollouts.is_empty());
    Ok(services)
}

async fn status(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    if output.is_json() {
        return output.answer(&find(client, ns, stale).await?.0, String::new);
    }
    let services = release(client, ns, stale).await?;
    let missing = missing_versions(client, &services, consistency(stale)).await?;
    output.answer(&services, || {
        let rollouts =
            || services.iter().flat_map(|service| service.rollouts.first().map(|it| (service, it)));
        let mut text = String::new();
        for (service, Rollout { from, to, id, by, .. }) in rollouts() {
            let (ns, from, to) = (&service.ns, from.label(), to.label());
            let _ = writeln!(text, "{ns}: {from} to {to}, rollout {id}, by {by}");
        }
        for (service, rollout) in rollouts().take(1) {
            let _ = writeln!(text, "{}", summary(rollout));
            if !missing.is_empty() {
                let _ = writeln!(text, "no node is online of: {}", missing.join(", "));
            }
            let now = service.now.as_ref().filter(|_| rollout.state.is_active());
            if let Some(RolloutNow { step_seconds, reporting, silent, .. }) = now {
                let _ = writeln!(
                    text,
                    "in this step for {}; gateways: {reporting} report, {silent} do not",
                    age((*step_seconds).into())
                );
            }
        }
        text + "\n" + &figures(&services)
    })
}

/// Returns the new versions without which a release cannot begin.
async fn missing_versions(
    client: &Client,
    services: &[NamespaceRollouts],
    consistency: Consistency,
) -> Result<Vec<String>, CommandError> {
    let mut missing = Vec::new();
    for NamespaceRollouts { ns, rollouts, .. } in services.iter().filter(|_| services.len() > 1) {
        let Some(rollout) = rollouts.first().filter(|it| it.state == RolloutState::Waiting) else { continue };
        let query = NodeQuery {
            ns: Some(ns.clone()),
            status: Some(NodeStatus::Online),
            consistency,
            ..NodeQuery::default()
        };
        let nodes = client.nodes(&query).await?.data;
        if nodes.iter().all(|node| node.metadata.version().unwrap_or_default() != rollout.to.as_str()) {
            missing.push(format!("{} ({ns})", rollout.to.label()));
        }
    }
    Ok(missing)
}

/// Shows the figures of the present step, or those of the last decision.
fn figures(services: &[NamespaceRollouts]) -> String {
    const TITLES: [&str; 6] = ["NAMESPACE", "VERSION", ">SHARE", ">REQUESTS", ">FAILED", ">REFUSED"];
    // One namespace needs no column.
    let hidden = usize::from(services.len() == 1);
    let (mut table, mut points) = (Table::new(&TITLES[hidden..]), String::new());
    for service in services {
        let Some(rollout) = service.rollouts.first() else { continue };
        let now = service.now.as_ref().filter(|_| rollout.state.is_active());
        let Evidence { canary, stable, failed, refused, slow } =
            now.map_or(&rollout.evidence, |now| &now.evidence);
        let versions = [(&rollout.from, rollout.share.rest(), stable), (&rollout.to, rollout.share, canary)];
        for (version, share, Tally { requests, failed, refused }) in versions {
            let cells = [
                service.ns.to_string(),
                version.label().to_owned(),
                share.to_string(),
                requests.to_string(),
                format!("{:.2}%", percent(*failed, *requests)),
                format!("{:.2}%", percent(*refused, *requests)),
            ];
            table.row(cells.into_iter().skip(hidden));
        }
        let [failed, refused, slow] = [failed, refused, slow].map(|points| f64::from(*points) / 100.0);
        let of = if hidden == 1 { String::new() } else { format!(" of {}", service.ns) };
        let _ = writeln!(
            points,
            "against {}{of}, of 4 points: failures {failed:.1}, refusals {refused:.1}, slow answers {slow:.1}",
            rollout.to.label()
        );
    }
    table.render() + "\n" + &points
}

/// Describes the state of a rollout in one line.
fn summary(rollout: &Rollout) -> String {
    let Rollout { state, step, steps, share, from, to, reason, with, settings, .. } = rollout;
    let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let (new, old) =
        if with.is_empty() { (to.label(), from.label()) } else { ("each new version", "the old versions") };
    match state {
        RolloutState::Waiting => format!("waiting for the first node of {new}"),
        RolloutState::Done => format!("done, {new} has replaced {old}{because}"),
        RolloutState::RolledBack => format!("rolled back to {old}{because}"),
        RolloutState::Aborted => format!("aborted, back to {old}{because}"),
        RolloutState::Running | RolloutState::Blocked | RolloutState::Paused => {
            let is_manual = settings.manual && *state == RolloutState::Running;
            let next = if is_manual { "; the next step begins with `rollout promote`" } else { "" };
            format!("{state}, step {step} of {}, {new} has {share}{because}{next}", steps.count())
        }
    }
}

/// Waits for the end of a rollout, by default of the last one.
async fn wait(
    client: &Client,
    ns: &NamespaceName,
    mut id: Option<Revision>,
    output: Output,
) -> Result<(), CommandError> {
    let mut shown = None;
    loop {
        let (found, latest) = find(client, ns, false).await?;
        // Meanwhile, another one may have begun.
        let id = *id.get_or_insert(latest.id);
        let rollout = found.rollouts.into_iter().find(|rollout| rollout.id == id).unwrap_or(latest);
        let has_changed = shown.as_ref() != Some(&rollout);
        if has_changed {
            output.line(&rollout, || format!("{}  {}", rollout.changed_at, summary(&rollout)))?;
        }
        if rollout.state == RolloutState::Done || (has_changed && rollout.state.is_active()) {
            let namespaces: Vec<_> = iter::once(ns).chain(&rollout.with).collect();
            check_rollout_is_followed(client, &namespaces).await?;
        }
        match rollout.state {
            RolloutState::Done => return Ok(()),
            RolloutState::RolledBack | RolloutState::Aborted => return Err(failure(ns, &rollout)),
            _ => shown = Some(rollout),
        }
        tokio::time::sleep(WAIT_INTERVAL).await;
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

async fn list(
    client: &Client,
    ns: Option<&NamespaceName>,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    let answer = client.rollouts(ns, consistency(stale)).await?;
    remark_staleness(&answer, stale, output);
    let found = answer.data;
    if found.is_empty() && !output.is_json() {
        output.remark("there was no rollout yet; `rollout start` begins one");
        return Ok(());
    }
    output.answer(&found, || {
        let mut table =
            Table::new(&["NAMESPACE", "FROM", "TO", "STATE", ">SHARE", ">STARTED", "BY", "REASON"]);
        let now = clock::now();
        for (ns, rollout) in found.iter().flat_map(|it| it.rollouts.iter().map(|rollout| (&it.ns, rollout))) {
            let Rollout { from, to, state, share, started_at, by, reason, .. } = rollout;
            table.row([
                ns.to_string(),
                from.label().to_owned(),
                to.label().to_owned(),
                state.to_string(),
                share.to_string(),
                since(*started_at, now),
                by.clone(),
                reason.clone(),
            ]);
        }
        table.render()
    })
}
