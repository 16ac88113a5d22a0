//! `rollout status` and `rollout list`

use std::fmt::Write as _;

use kenger_sdk::Client;
use kenger_types::api::RolloutNow;
use kenger_types::rollout::{Rollout, Tally};
use kenger_types::rollout_account::{RolloutAccount, Step, StepStatus};
use kenger_types::traffic::percent;
use kenger_types::{NamespaceName, Share};

use super::release::{Service, account, find, path_lines, release, suggestion, summary, verdict};
use crate::clock;
use crate::command::{consistency, remark_staleness};
use crate::error::CommandError;
use crate::output::{Output, Table, age, since};

const UNKNOWN: &str = "unknown";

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
            let account = account(service, &services);
            let _ = writeln!(text, "{}", summary(rollout, account.as_ref()));
            text.extend(account.map(|account| format!("steps: {}\n", steps(&account))));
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

/// Lists the steps with what has become of them.
fn steps(account: &RolloutAccount) -> String {
    let step = |step: &Step| match step.status {
        StepStatus::Pending => step.share.to_string(),
        status => format!("{} {status}", step.share),
    };
    account.steps.iter().map(step).collect::<Vec<_>>().join(", ")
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
        let Some(RolloutAccount { share, evidence, .. }) = account(service, services) else { continue };
        let versions = [
            (&rollout.from, share.map(Share::rest), evidence.map(|it| it.stable)),
            (&rollout.to, share, evidence.map(|it| it.canary)),
        ];
        for (version, share, tally) in versions {
            let part = |count: fn(Tally) -> u64| {
                let used = tally.filter(|tally| tally.requests > 0);
                used.map(|tally| format!("{:.2}%", percent(count(tally), tally.requests))).unwrap_or_default()
            };
            let cells = [
                service.ns.to_string(),
                version.label().to_owned(),
                share.map_or_else(|| UNKNOWN.to_owned(), |share| share.to_string()),
                tally.map_or_else(|| UNKNOWN.to_owned(), |tally| tally.requests.to_string()),
                part(|tally| tally.failed),
                part(|tally| tally.refused),
            ];
            table.row(TITLES.iter().zip(cells).filter(|(title, _)| is_shown(title)).map(|(_, cell)| cell));
        }

        let about = if services.len() == 1 { String::new() } else { format!(" on {}", service.ns) };
        if let Some(calls) = now.map(|now| now.direct_calls).filter(|calls| *calls > 0) {
            let requests = evidence.map_or(0, |it| it.canary.requests + it.stable.requests);
            let _ = writeln!(
                verdicts,
                "direct calls{about}: {calls} of these {requests} requests were reported by callers"
            );
        }
        if let Some(verdict) = verdict(rollout, &service.extension) {
            let _ = writeln!(verdicts, "verdict{about}: {verdict}");
        }
        verdicts += &path_lines(&format!("changed{about}"), &service.extension.changed_paths);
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
            let share =
                account(service, &found).filter(|_| rollout.state.is_active()).and_then(|it| it.share);
            let Rollout { from, to, state, started_at, by, reason, .. } = rollout;
            let verdict =
                service.extension.verdict.as_ref().filter(|_| state.is_active() && reason.is_empty());
            table.row([
                service.ns.to_string(),
                from.label().to_owned(),
                to.label().to_owned(),
                state.to_string(),
                share.map(|share| share.to_string()).unwrap_or_default(),
                since(*started_at, now),
                by.clone(),
                verdict.unwrap_or(reason).clone(),
            ]);
        }
        table.render()
    })
}
