//! Puts the same load on any HTTP server, so that results can be compared.

use std::collections::BTreeMap;

use super::generator::{self, Limits, Members, Report, Worker, anonymous_client, plain};
use crate::args::{CONNECTIONS_MAX, HttpArgs};
use crate::error::CommandError;

/// The placeholder for a number in a body.
const PLACEHOLDER: &str = "{n}";
/// The first and the last number. All have twelve digits, so each one is also valid Base64, which etcd needs
/// for keys.
const FIRST_NUMBER: u64 = 100_000_000_000;
const LAST_NUMBER: u64 = 999_999_999_999;
/// The range of numbers of each connection, unless `--numbers` limits them.
const NUMBERS_PER_WORKER: u64 = 100_000_000;
const _: () = assert!(FIRST_NUMBER + NUMBERS_PER_WORKER * CONNECTIONS_MAX as u64 <= LAST_NUMBER);

pub(super) async fn run(
    load: HttpArgs,
    members: &Members<'_>,
    show_progress: bool,
) -> Result<Report, CommandError> {
    let client = anonymous_client(&load.targets.concat())?;
    let mut workers = Vec::with_capacity(load.clients);
    for (worker, endpoint) in (0_u64..).zip(load.targets.iter().flatten().cycle()).take(load.clients) {
        let (target, path, body) = (endpoint.clone(), load.path.clone(), load.body.clone());
        // Reports an invalid path. The same path cannot fail later, so `ok` below hides no error.
        plain(&target, &path, None)?;
        let numbers = numbers(worker, load.clients as u64, load.numbers);
        let requests = numbers.map_while(move |n| {
            let body = body.as_ref().map(|body| body.replace(PLACEHOLDER, &n.to_string()));
            plain(&target, &path, body).ok()
        });
        workers.push(Worker { endpoint: endpoint.clone(), requests: Box::new(requests), pace: None });
    }
    let limits = Limits {
        duration: Some(load.duration),
        operations: None,
        per_request: 1,
        show_progress,
        title: "requests",
    };
    let before = members.usage().await;
    let totals = generator::run(&client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);
    let mut report = Report::of_run("http", &totals, 1, &usage);
    report.setting = BTreeMap::from([("clients", load.clients as u64)]);
    Ok(report)
}

/// Returns the numbers of one connection: its own range, or a share of the limited numbers.
fn numbers(worker: u64, workers: u64, limit: Option<u64>) -> impl Iterator<Item = u64> {
    let own = worker * NUMBERS_PER_WORKER;
    (0..NUMBERS_PER_WORKER)
        .map(move |n| FIRST_NUMBER + limit.map_or(own + n, |limit| (n * workers + worker) % limit))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn numbers_are_unique_up_to_the_limit() {
        let unlimited = (0..64).flat_map(|worker| numbers(worker, 64, None).take(100));
        assert_eq!(unlimited.collect::<BTreeSet<_>>().len(), 6_400);
        let all: Vec<u64> = (0..64).flat_map(|worker| numbers(worker, 64, Some(1_000)).take(1_000)).collect();
        assert!(all.iter().all(|n| (FIRST_NUMBER..FIRST_NUMBER + 1_000).contains(n)));
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 1_000);
    }
}
