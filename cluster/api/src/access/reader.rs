//! Recognizes the clients that route traffic by what the member sends them. The member notes them for the leader, so
//! that operators who wait for a change see gateways that cannot report themselves.

use std::collections::BTreeSet;

use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use kenger_cluster::{FeedFilter, Reader};
use kenger_types::api::header::GATEWAY;
use kenger_types::{GatewayName, ProcessId, Revision};

use super::caller::Caller;
use super::client::Client;

/// Returns the client of a `sync` request.
pub(crate) fn poller(
    client: &Client,
    headers: &HeaderMap,
    caller: &Caller,
    filter: &FeedFilter,
) -> Option<Reader> {
    reader(by_address(client, headers), None, caller, filter, true)
}

/// Returns the gateway that asks for the feed; `None` for other subscribers.
pub(crate) fn gateway(headers: &HeaderMap, caller: &Caller, filter: &FeedFilter) -> Option<Reader> {
    let (process, name) = headers.get(GATEWAY)?.to_str().ok()?.split_once(' ')?;
    reader(name.parse().ok()?, Some(process.parse().ok()?), caller, filter, false)
}

/// A client counts only for its token's own namespaces, so that a read grant cannot delay the drains of others.
/// Returns `None` if it reads none of them.
fn reader(
    name: GatewayName,
    process: Option<ProcessId>,
    caller: &Caller,
    filter: &FeedFilter,
    polls: bool,
) -> Option<Reader> {
    let namespaces = if caller.is_scoped() {
        let own: BTreeSet<_> = caller.own_namespaces().filter(|ns| filter.wants(ns)).cloned().collect();
        (!own.is_empty()).then_some(own)?
    } else {
        filter.selected().cloned().collect()
    };
    Some(Reader {
        name,
        process,
        namespaces,
        scope: caller.own_namespaces().cloned().collect(),
        revision: Revision(0),
        polls,
        foreign_cluster: None,
        rejection: None,
        only_if_known: false,
    })
}

fn by_address(client: &Client, headers: &HeaderMap) -> GatewayName {
    let address = client.address.ip().to_canonical();
    GatewayName::lossy(format!("{address} {}", program(headers)).trim_end())
}

/// Returns the first part of the header `User-Agent`.
fn program(headers: &HeaderMap) -> &str {
    let text = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    text.split_whitespace().next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use kenger_types::token::{Rights, Role};

    use super::*;
    use crate::access::caller::tests::with_rights;
    use crate::access::testing::client;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn gateways_are_recognized_and_other_subscribers_are_not() {
        let process = ProcessId(7);
        let value: &'static str = format!("{process} edge 1:8081").leak();
        let named = headers(&[("x-kenger-gateway", value)]);
        let gateway = gateway(&named, &Caller::default(), &FeedFilter::all()).unwrap();
        assert_eq!((gateway.name.as_str(), gateway.process), ("edge 1:8081", Some(process)));
        for other in [&[("user-agent", "curl/8.1")][..], &[("x-kenger-gateway", "edge")], &[]] {
            assert_eq!(
                super::gateway(&headers(other), &Caller::default(), &FeedFilter::all()),
                None,
                "{other:?}"
            );
        }
    }

    #[test]
    fn a_read_grant_makes_no_gateway_of_another_namespace() {
        let set =
            |names: &str| names.split_whitespace().map(|ns| ns.parse().unwrap()).collect::<BTreeSet<_>>();
        let headers = headers(&[("x-kenger-gateway", format!("{} edge", ProcessId(7)).leak())]);
        for (own, requested, expected) in [
            ("shop cart", "", Some("shop cart")),
            ("shop cart", "shop pay", Some("shop")),
            ("shop", "pay", None),
            ("", "pay", Some("pay")),
            ("", "", Some("")),
        ] {
            let mut rights = Rights::new(Role::Read);
            rights.namespaces = set(own);
            rights.read_all_namespaces = true;
            let caller = with_rights("app", rights);
            let filter = caller.filter(Some(set(requested))).unwrap();

            for reader in [gateway(&headers, &caller, &filter), poller(&client(), &headers, &caller, &filter)]
            {
                let served = reader.map(|it| it.namespaces);
                assert_eq!(served, expected.map(set), "{own:?} reads {requested:?}");
            }
        }
    }

    #[test]
    fn pollers_are_named_by_address_and_program() {
        for (program, expected) in [
            ("lua-resty-http/0.17.1 (Lua) ngx_lua/10026", "127.0.0.1 lua-resty-http/0.17.1"),
            ("", "127.0.0.1"),
        ] {
            let poller = poller(
                &client(),
                &headers(&[("user-agent", program)]),
                &Caller::default(),
                &FeedFilter::all(),
            );
            assert_eq!(poller.unwrap().name.as_str(), expected);
        }
    }
}
