//! Notes rejected clients: those of adapters or with an ended token for the list of problems, and gateways for drains,
//! because they keep routing by what they have.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::{HeaderMap, Uri};
use kenger_cluster::{FeedFilter, Reader};
use kenger_types::api::path;
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::log::THROTTLED;
use kenger_types::problem::{Problem, Subject};
use kenger_types::{ApiError, ErrorCode, NamespaceName, parse, reason};

use crate::access::issued::expired_token;
use crate::access::{Caller, Client, reader};
use crate::api::Api;
use crate::error::HttpError;

/// A token is listed as rejected for this time after its last use.
const REJECTION_LASTS: Duration = Duration::from_mins(5);
/// An error may quote the request.
const CAUSE_MAX_CHARS: usize = 400;

/// An unknown token is only logged, because anyone can send one.
pub(crate) fn note_token(api: &Api, client: &Client, path: &str, error: &HttpError) {
    let address = client.address;
    if error.is_invalid_token() {
        let reason = &error.error().message;
        tracing::warn!(target: THROTTLED, reason, "{address} sent a wrong token to {path}");
    }
    if let Some(name) = error.ended_token_name() {
        let rejected = reason::token_rejected(address.ip().to_canonical(), error.reason());
        let problem = Problem::new(Subject::Token, name, rejected, reason::replace_client_token());
        api.member().raise_problem(problem, REJECTION_LASTS);
    }
}

/// A token has one problem, which names its latest client. Clients without a valid token share one, because anyone can be one.
pub(crate) fn note_adapter_client(api: &Api, sender: IpAddr, token: Option<&str>, error: &ApiError) {
    use ErrorCode::{
        Conflict, InvalidArgument, NotImplemented, PayloadTooLarge, PermissionDenied, Unauthenticated,
    };

    let remedy = match (error.error, token) {
        (Unauthenticated, _) => Some(reason::give_client_credentials()),
        (PermissionDenied, Some(_)) => Some(reason::extend_client_rights()),
        (PermissionDenied, None)
        | (InvalidArgument | Conflict | PayloadTooLarge | NotImplemented, Some(_)) => {
            Some(reason::correct_client())
        }
        // The adapter is off. Scanners request such paths.
        (NotImplemented, None) => None,
        _ => return,
    };
    let cause: String = error.message.chars().filter(|it| !it.is_control()).take(CAUSE_MAX_CHARS).collect();
    let rejected = reason::client_rejected(sender, cause);

    // Each line is throttled separately, so strangers cannot hide known clients.
    match token {
        Some(token) => tracing::warn!(target: THROTTLED, token, "{rejected}"),
        None => tracing::warn!(target: THROTTLED, "{rejected}"),
    }
    if let Some(remedy) = remedy {
        let problem = Problem::new(Subject::Token, token.unwrap_or("-"), rejected, remedy);
        api.member().raise_problem(problem, REJECTION_LASTS);
    }
}

/// `caller` is present if the token is valid, and the request was rejected for another reason.
///
/// A valid or expired token can add a gateway for its own namespaces, until it is revoked. Any other request can only
/// keep a known one listed, so an operator's `gateway forget --force` lasts.
pub(crate) fn note_reader(
    api: &Api,
    client: &Client,
    (uri, headers): (&Uri, &HeaderMap),
    caller: Option<&Caller>,
    error: &HttpError,
) {
    if ![path::WATCH, path::SYNC].contains(&uri.path()) {
        return;
    }
    if !matches!(error.error().error, ErrorCode::Unauthenticated | ErrorCode::PermissionDenied) {
        return;
    }

    let requested = requested_namespaces(uri);
    let scope = token_namespaces(api, caller, error);
    let allowed = scope.clone().and_then(|own| within(&requested, own));
    let only_if_known = allowed.is_none();
    let filter = FeedFilter::namespaces(allowed.unwrap_or(requested));
    let reader = match uri.path() {
        path::WATCH => reader::gateway(headers, &Caller::default(), &filter),
        _ => reader::poller(client, headers, &Caller::default(), &filter),
    };
    if let Some(reader) = reader
        && (!only_if_known || api.member().knows_reader(&reader))
    {
        let scope = scope.unwrap_or_default();
        api.member().note_reader(Reader { scope, rejection: Some(error.reason()), only_if_known, ..reader });
    }
}

/// Here and below, an empty set means all namespaces.
fn requested_namespaces(uri: &Uri) -> BTreeSet<NamespaceName> {
    let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let names = query.find(|(name, _)| name == "ns" || name == "namespace");
    let names = names.and_then(|(_, names)| parse::list(&names).ok());
    names.into_iter().flatten().take(FILTER_MAX_NAMESPACES).collect()
}

fn token_namespaces(
    api: &Api,
    caller: Option<&Caller>,
    error: &HttpError,
) -> Option<BTreeSet<NamespaceName>> {
    if let Some(caller) = caller {
        return Some(caller.own_namespaces().cloned().collect());
    }
    Some(expired_token(api.member(), &error.reason())?.terms.rights.namespaces)
}

/// Returns `None` if the token has none of the requested namespaces.
fn within(
    requested: &BTreeSet<NamespaceName>,
    own: BTreeSet<NamespaceName>,
) -> Option<BTreeSet<NamespaceName>> {
    match (requested.is_empty(), own.is_empty()) {
        (true, _) => Some(own),
        (false, true) => Some(requested.clone()),
        (false, false) => Some(requested & &own).filter(|common| !common.is_empty()),
    }
}
