//! `rollout status` and `rollout list`

use std::fmt::Write as _;

use kenger_sdk::{Client, Consistency, NodeQuery};
use kenger_types::api::{NamespaceRollouts, RolloutNow};
use kenger_types::rollout::{Evidence, Rollout, RolloutState, Tally};
use kenger_types::traffic::percent;
use kenger_types::{NamespaceName, NodeStatus};

use super::release::{Service, find, path_lines, release, suggestion, summary, verdict};
use crate::clock;
use crate::command::{consistency, remark_staleness};
use crate::error::CommandError;
use crate::output::{Output, Table, age, since};

pub(super) async fn status(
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
            let flags = service.extension.options.quoted_flags();
            if !flags.is_empty() {
                let _ = writeln!(text, "options: {flags}");
            }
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
        text + "\n" + &stats(&services)
    })
}

/// Returns the new versions without which a release cannot begin.
async fn missing_versions(
    client: &Client,
    services: &[Service],
    consistency: Consistency,
) -> Result<Vec<String>, CommandError> {
    let mut missing = Vec::new();
    for NamespaceRollouts { ns, rollouts, .. } in
        services.iter().map(|service| &service.inner).filter(|_| services.len() > 1)
    {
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

/// Shows the stats of the current step, or those of the last decision.
fn stats(services: &[Service]) -> String {
    const TITLES: [&str; 6] = ["NAMESPACE", "VERSION", ">SHARE", ">REQUESTS", ">FAILED", ">REFUSED"];
    // The rollouts of a release have the same state.
    let is_active =
        services.iter().flat_map(|service| &service.rollouts).any(|rollout| rollout.state.is_active());
    let is_shown = |title: &&str| match *title {
        "NAMESPACE" => services.len() > 1,
        // After the end, weights and later splits decide.
        ">SHARE" => is_active,
        _ => true,
    };

    let mut table = Table::new(&Vec::from_iter(TITLES.into_iter().filter(is_shown)));
    let mut verdicts = String::new();
    for service in services {
        let Some(rollout) = service.rollouts.first() else { continue };
        let now = service.now.as_ref().filter(|_| rollout.state.is_active());
        let Evidence { canary, stable, .. } = now.map_or(&rollout.evidence, |now| &now.evidence);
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
            table.row(TITLES.iter().zip(cells).filter(|(title, _)| is_shown(title)).map(|(_, cell)| cell));
        }

        let about = if services.len() == 1 { String::new() } else { format!(" on {}", service.ns) };
        if let Some(calls) = now.map(|now| now.direct_calls).filter(|calls| *calls > 0) {
            let requests = canary.requests + stable.requests;
            let _ = writeln!(
                verdicts,
                "direct calls{about}: {calls} of these {requests} requests were reported by callers"
            );
        }
        if let Some(verdict) = verdict(rollout, &service.extension) {
            let _ = writeln!(verdicts, "verdict{about}: {verdict}");
        }
        verdicts += &path_lines(&format!("changed{about}"), &service.extension.changed_paths);
        if !service.extension.options.diverted.is_empty() && now.is_none_or(|now| now.reporting > 0) {
            let _ = writeln!(verdicts, "meanwhile, visitors{about} return to {}", rollout.from.label());
        }
        verdicts += &path_lines(&format!("accepted{about}"), &service.extension.options.accepted);
        verdicts.extend(suggestion(&service.extension).map(|lines| lines + "\n"));
    }

    let table = table.render();
    if verdicts.is_empty() { table } else { table + "\n" + &verdicts }
}

pub(super) async fn list(
    client: &Client,
    ns: Option<&NamespaceName>,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    let answer = client.rollouts(ns, consistency(stale)).await?;
    remark_staleness(&answer, stale, output);
    let found = answer.data;
    let if_empty = "there was no rollout yet; `rollout start` begins one";
    output.list(&found, if_empty, || {
        let mut table =
            Table::new(&["NAMESPACE", "FROM", "TO", "STATE", ">SHARE", ">STARTED", "BY", "REASON"]);
        let now = clock::now();
        for (service, rollout) in
            found.iter().flat_map(|it| it.rollouts.iter().map(move |rollout| (it, rollout)))
        {
            let Rollout { from, to, state, share, started_at, by, reason, .. } = rollout;
            let verdict =
                service.extension.verdict.as_ref().filter(|_| state.is_active() && reason.is_empty());
            table.row([
                service.ns.to_string(),
                from.label().to_owned(),
                to.label().to_owned(),
                state.to_string(),
                if state.is_active() { share.to_string() } else { "-".to_owned() },
                since(*started_at, now),
                by.clone(),
                verdict.unwrap_or(reason).clone(),
            ]);
        }
        table.render()
    })
}
