//! `rollout start`

use std::fmt::Write as _;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::api::{RolloutDetails, RolloutRequest};
use kenger_types::gateway::GatewayStatus;
use kenger_types::policy::Policy;
use kenger_types::rollout::{Replacement, Rollout};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::rollout_plan::Checks;
use kenger_types::traffic::requests_per_second;
use kenger_types::{Extended, NamespaceName};

use super::plan::{Traffic, describe_steps, rate_text};
use super::release::{find, release, suggestion};
use super::wait::wait;
use crate::args::{RolloutStartArgs, ServiceTarget};
use crate::command::change::Change;
use crate::error::CommandError;
use crate::output::Output;

/// The leader has the first reports about a new rollout within this time.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_REPORT_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn start(
    client: &Client,
    args: RolloutStartArgs,
    output: Output,
) -> Result<(), CommandError> {
    let waits = args.wait;
    let change = Change::new(client, args.dry_run, output);
    let body = request(args)?;
    let rollout = change.make(async |client| client.start_rollout(&body).await).await?;

    let plan = if output.is_json() { Ok(String::new()) } else { plan(client, &body, &rollout).await };
    // The exit code of a failed read would claim that nothing was done.
    let plan = plan.unwrap_or_else(|error| {
        format!("rollout {} has started; cannot show its plan: {}", rollout.id, error.message())
    });
    let next =
        if waits { String::new() } else { format!("\nto follow it: kengerctl rollout wait {}", body.ns) };
    output.done(&rollout, || plan + &next)?;

    if waits {
        return wait(client, &body.ns, Some(rollout.id), output).await;
    }
    if !output.is_json()
        && let Ok(Some(lines)) =
            tokio::time::timeout(FIRST_REPORT_TIMEOUT, first_suggestion(client, &body.ns)).await
    {
        lines.lines().for_each(|line| output.remark(line));
    }
    Ok(())
}

async fn first_suggestion(client: &Client, ns: &NamespaceName) -> Option<String> {
    // Only gateways know the pages.
    client.gateways().await.ok()?.first()?;
    loop {
        let (service, rollout) = find(client, ns, false).await.ok()?;
        let lines = suggestion(&service.extension);
        let is_reported = service.now.as_ref().is_some_and(|now| now.step > 0 || now.step_seconds > 0);
        if lines.is_some() || is_reported || !rollout.state.is_active() {
            return lines;
        }
        tokio::time::sleep(FIRST_REPORT_INTERVAL).await;
    }
}

fn request(args: RolloutStartArgs) -> Result<RolloutRequest, CommandError> {
    let mut with = replacements(&args)?;
    let Replacement { ns, to, from } = with.remove(0);

    let mut body = RolloutRequest::new(ns, to);
    body.from = from;
    body.with = with;
    body.steps = args.steps;
    body.step_seconds = args.step_time;
    body.bake_seconds = args.bake_time;
    body.warm_up_seconds = args.warm_up;
    body.allow = args.allow.map(|lists| lists.into_iter().flatten().collect());
    body.checks = args.checks.map(|lists| lists.concat());
    body.require_text = args.require_text.map(|lists| lists.concat());
    body.forbid_text = args.forbid_text.map(|lists| lists.concat());
    body.queries = args.queries.map(|lists| lists.concat());
    body.no_retry = args.no_retry;
    body.no_cookie = args.no_cookie;
    body.manual = args.manual;
    body.quiet_ok = args.quiet_ok;
    body.hold_new = args.hold_new;
    body.again = args.again;
    body.replace = args.replace;
    body.if_revision = args.condition.if_revision;
    Ok(body)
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

/// Describes a new rollout. Times are those of the service with the fewest requests.
async fn plan(
    client: &Client,
    body: &RolloutRequest,
    rollout: &Extended<Rollout, RolloutDetails>,
) -> Result<String, CommandError> {
    let gateways = client.gateways().await?;
    let mut traffic = Traffic {
        requests_per_second: f64::INFINITY,
        checks: checks(client, &body.ns, &rollout.extension.options).await,
        has_queries: !rollout.extension.options.queries.is_empty(),
    };

    let mut text = String::new();
    for service in release(client, &body.ns, false).await? {
        let Some(Rollout { from, to, id, .. }) = service.rollouts.first() else { continue };
        let ns = &service.ns;
        let _ = write!(text, "{ns}: {} to {}, rollout {id}; ", from.label(), to.label());

        let has_gateway =
            gateways.iter().any(|it| it.status == GatewayStatus::Reporting && it.namespaces.contains_key(ns));
        if has_gateway || rollout.settings.manual {
            let rate = requests_per_second(&gateways, ns);
            let _ = writeln!(text, "{} requests/s now", rate_text(rate));
            traffic.requests_per_second = traffic.requests_per_second.min(rate);
        } else {
            text += "judged by direct calls, so the steps take longer if there are few\n";
        }
    }
    Ok(text + "\n" + &describe_steps(&rollout.steps, &rollout.settings, traffic))
}

async fn checks(client: &Client, ns: &NamespaceName, options: &RolloutOptions) -> Checks {
    if options.checks.is_empty() {
        return Checks::None;
    }
    match client.resource::<Policy>(ns.as_str()).await {
        Ok(Some(policy)) if policy.spec.rollout.is_auto() => Checks::Auto,
        _ => Checks::Standard,
    }
}
