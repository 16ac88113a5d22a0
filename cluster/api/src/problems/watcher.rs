//! Lists the problems regularly, for the metrics. The leader also records when they start and end.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_cluster::problems::ProblemRecord;
use kenger_cluster::state::{Actor, Command, ResourceWrite, State};
use kenger_cluster::{Member, ProposeError};
use kenger_types::log::THROTTLED;
use kenger_types::problem::Problem;
use kenger_types::reason::code;
use kenger_types::webhook::{DELAY_DEFAULT_SECONDS, Topic, WebhookStatus};
use kenger_types::{GatewayName, Invalid, Revision, Timestamp};
use tokio::time::Instant;

use super::groups;
use super::list::Sources;
use super::tracker::Tracker;
use crate::api::Api;
use crate::error::HttpError;

const INTERVAL: Duration = Duration::from_secs(10);
/// A problem whose start could not be sent is dropped this long after its end.
const UNSENT_MAX_MS: u64 = 3_600_000;
/// Maximum number of records with one code, so that one kind of problem leaves room for the others.
const RECORDS_PER_CODE_MAX: usize = 200;

/// Runs until it is dropped.
pub fn watch_problems(api: Api) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let member = api.member();
        let mut tracker = Tracker::default();
        loop {
            // A deposed leader may not know the records of its successor.
            let leads = member.leadership().is_leader && member.read_barrier().await.is_ok();
            let state = member.state();
            let delay = subscription(&state).map_or(DELAY_DEFAULT_SECONDS, |webhook| webhook.delay_seconds);
            let delay = Duration::from_secs(delay.into());

            let sources = Sources::ask(member, member.diagnose()).await;
            let problems = sources.problems(member);
            if !leads {
                tracker = Tracker::default();
            } else if let Some(gateways) = &sources.gateways {
                let mut writes = groups::writes(&state, gateways);
                writes.extend(record(&mut tracker, &state, &problems, delay, member.wall_clock()));
                write_each(member, writes).await;
            }
            api.metrics.set_problems(problems);

            tokio::time::sleep(INTERVAL.min(delay)).await;
        }
    })
}

/// Returns the webhook if it gets problems.
fn subscription(state: &State) -> Option<WebhookStatus> {
    let webhook = state.resource::<WebhookStatus>(WebhookStatus::RESOURCE)?.value;
    webhook.events.contains(&Topic::Problems).then_some(webhook)
}

/// Returns the writes that bring the records up to date.
fn record(
    tracker: &mut Tracker,
    state: &State,
    problems: &[Problem],
    delay: Duration,
    now: Timestamp,
) -> Vec<Result<ResourceWrite, Invalid>> {
    let records: Vec<_> = state.resources::<ProblemRecord>().collect();
    let open = records.iter().filter(|stored| stored.value.ended_at.is_none());
    let open: BTreeSet<_> = open.map(|stored| stored.value.problem.key()).collect();
    let current: BTreeSet<_> = problems.iter().map(Problem::key).collect();
    let changes = tracker.update(problems, &open, delay, Instant::now());

    let is_subscribed = subscription(state).is_some();
    let mut writes = Vec::new();
    for stored in &records {
        let mut record = stored.value.clone();
        let key = record.problem.key();
        record.ended_at = record.ended_at.or(changes.ended.contains(&key).then_some(now));
        record.is_retained =
            record.ended_at.is_none() && key.2 == code::gateway_down && current.contains(&key);

        let is_outdated =
            |end: Timestamp| record.announced_to.is_none() && end.unix_ms() + UNSENT_MAX_MS < now.unix_ms();
        if record.ended_at.is_some_and(|end| !is_subscribed || is_outdated(end)) {
            writes.push(ProblemRecord::replace(stored, None));
        } else if record != stored.value {
            writes.push(ProblemRecord::replace(stored, Some(&record)));
        }
    }

    // Names are times, so that they are not used again, and increase even if the clock goes back.
    let last = records.last().and_then(|stored| stored.record.key.name.as_str().parse().ok());
    let mut number = now.unix_ms().max(last.unwrap_or(0));
    let mut codes: Vec<_> = open.iter().map(|(_, _, code)| code.as_str()).collect();
    for (problem, age) in changes.started {
        let code = problem.reason.code();
        if codes.iter().filter(|other| **other == code).count() >= RECORDS_PER_CODE_MAX {
            continue;
        }
        codes.push(code);
        number += 1;

        let mut problem = problem.clone();
        problem.since = Some(Timestamp::from_unix_ms(now.unix_ms().saturating_sub(age.as_secs() * 1_000)));
        let record = ProblemRecord::new(problem);
        writes.push(
            ResourceWrite::put(&format!("{number:015}"), &record).map(|it| it.if_revision(Revision(0))),
        );
    }
    writes
}

/// A rejected write does not hold back the others. The next round makes up for it.
async fn write_each(member: &Member, writes: Vec<Result<ResourceWrite, Invalid>>) {
    for write in writes {
        let error = match write {
            Ok(write) => match member.propose(Command::write_resources([write]), Actor::Leader).await {
                Ok(_) => continue,
                Err(ProposeError::Rejected(rejection)) => rejection.to_string(),
                Err(_) => return,
            },
            Err(invalid) => invalid.0,
        };
        tracing::info!(target: THROTTLED, error, "cannot record a problem; retrying");
    }
}

/// Lets the problem of a dead gateway end. Returns false if it has none.
pub(crate) async fn dismiss_gateway(member: &Member, name: &GatewayName) -> Result<bool, HttpError> {
    member.read_barrier().await?;
    let state = member.state();
    let is_its = |record: &ProblemRecord| record.is_retained && record.problem.name == name.as_str();
    let Some(stored) = state.resources::<ProblemRecord>().find(|stored| is_its(&stored.value)) else {
        return Ok(false);
    };

    let write =
        ProblemRecord::replace(&stored, Some(&ProblemRecord { is_retained: false, ..stored.value.clone() }));
    let write = write.map_err(|error| HttpError::unexpected(&error))?;
    member.propose(Command::write_resources([write]), Actor::Leader).await?;
    Ok(true)
}
