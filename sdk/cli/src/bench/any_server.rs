//! Puts the same load on any HTTP or gRPC server, so that results can be compared.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER_PERMISSIVE;
use kenger_sdk::Endpoint;

use super::generator::{
    self, Limits, Members, Pace, PreparedRequest, Protocol, Report, Worker, anonymous_client, grpc, plain,
};
use crate::args::{CONNECTIONS_MAX, GrpcArgs, HttpArgs, ServerLoad};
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

pub(super) async fn http(
    HttpArgs { load, path, body }: HttpArgs,
    members: &Members<'_>,
    show_progress: bool,
) -> Result<Report, CommandError> {
    let request = move |target: &Endpoint, n: u64| {
        plain(target, &path, body.as_ref().map(|body| body.replace(PLACEHOLDER, &n.to_string())))
    };
    run("http", Protocol::Http1, &load, request, members, show_progress).await
}

pub(super) async fn grpc(
    GrpcArgs { load, method, message, stream }: GrpcArgs,
    members: &Members<'_>,
    show_progress: bool,
) -> Result<Report, CommandError> {
    let messages = message.iter().map(|text| parse_message(text)).collect::<Result<Vec<_>, _>>()?;
    let request = move |target: &Endpoint, n: u64| {
        let parts = &messages[n as usize % messages.len()];
        grpc::call(target, &method, &parts.join(n.to_string().as_bytes()))
    };
    let protocol = if stream { Protocol::GrpcStream } else { Protocol::GrpcUnary };
    run("grpc", protocol, &load, request, members, show_progress).await
}

/// Returns the bytes between the placeholders of a message in hexadecimal.
fn parse_message(text: &str) -> Result<Vec<Vec<u8>>, CommandError> {
    let digits: String = text.split_whitespace().collect();
    let parts = digits.split(PLACEHOLDER).map(|part| HEXLOWER_PERMISSIVE.decode(part.as_bytes()).ok());
    parts.collect::<Option<_>>().ok_or_else(|| {
        CommandError::Usage(format!("--message {text:?} must have two hexadecimal digits per byte"))
    })
}

async fn run(
    name: &'static str,
    protocol: Protocol,
    load: &ServerLoad,
    request: impl Fn(&Endpoint, u64) -> Result<PreparedRequest, CommandError> + Clone + 'static,
    members: &Members<'_>,
    show_progress: bool,
) -> Result<Report, CommandError> {
    let client = anonymous_client(&load.targets.concat())?;
    let pace = match (load.pause, load.jitter) {
        (None, None) => Pace::Unlimited,
        (min, jitter) => Pace::Pause { min: min.unwrap_or_default(), jitter: jitter.unwrap_or_default() },
    };

    let mut workers = Vec::with_capacity(load.clients);
    for (worker, endpoint) in (0_u64..).zip(load.targets.iter().flatten().cycle()).take(load.clients) {
        // Reports an invalid path. The same path cannot fail later, so `ok` below hides no error.
        request(endpoint, FIRST_NUMBER)?;
        let target = endpoint.clone();
        let request = request.clone();
        let numbers = numbers(worker, load.clients as u64, load.numbers);
        let requests = numbers.map_while(move |n| request(&target, n).ok());
        workers.push(Worker { protocol, pace, ..Worker::new(endpoint, requests) });
    }

    let limits = Limits::timed("requests", load.duration, show_progress);
    let before = members.usage().await;
    let totals = generator::run(&client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);

    let mut report = Report::of_run(name, &totals, 1, &usage);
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
    fn a_message_is_hexadecimal_with_placeholders() {
        assert_eq!(parse_message("0a 0C{n}ff").unwrap(), [vec![10, 12], vec![255]]);
        for bad in ["0", "0g", "+1", "0{n}a", "é"] {
            assert!(parse_message(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn numbers_are_unique_up_to_the_limit() {
        let unlimited = (0..64).flat_map(|worker| numbers(worker, 64, None).take(100));
        assert_eq!(unlimited.collect::<BTreeSet<_>>().len(), 6_400);
        let all: Vec<u64> = (0..64).flat_map(|worker| numbers(worker, 64, Some(1_000)).take(1_000)).collect();
        assert!(all.iter().all(|n| (FIRST_NUMBER..FIRST_NUMBER + 1_000).contains(n)));
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 1_000);
    }
}
