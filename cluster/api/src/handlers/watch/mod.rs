//! `/api/upstream/watch` and `/api/config/watch`: the change feed as server-sent events.

mod keepalive;
mod query;
mod stream;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use axum::response::Response;
use kenger_cluster::{FeedFilter, Reader};
use kenger_types::api::header;
use kenger_types::feed::{BookmarkEvent, ChangeEvent, LeaderEvent, SnapshotEvent};
use kenger_types::limits::FILTER_MAX_KINDS;
use kenger_types::resource::KindName;
use kenger_types::{ClusterId, ErrorCode, Revision};
use percent_encoding::percent_decode;

use crate::access::{Caller, reader, view};
use crate::admission::rejection;
use crate::api::Api;
use crate::endpoint::{Description, Http, Reply};
use crate::error::{self, HttpError};
use crate::operations::{Authorized, role};
use query::{ConfigWatchQuery, FeedSource, WatchQuery};
use stream::{Condition, EventStream, Subscriber};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const FOLLOWED_CLUSTER: HeaderName = HeaderName::from_static(header::CLUSTER);

/// An event stream, or a redirect to the leader's.
pub(crate) struct Feed(Response);

impl Reply for Feed {
    fn render(self) -> Response {
        self.0
    }

    fn describe(description: &mut Description<'_>) {
        description.opaque_response("text/event-stream", "Server-sent events with JSON data:");
        description.event::<SnapshotEvent>("snapshot");
        description.event::<ChangeEvent>("change");
        description.event::<BookmarkEvent>("bookmark");
        description.event::<LeaderEvent>("leader");

        description.request_header::<Revision>(LAST_EVENT_ID.as_str(), "Takes precedence over `since`.");
        description.request_header::<ClusterId>(header::CLUSTER, "The cluster that the client has followed.");
        description.request_header::<String>(header::RESOURCES, "Kinds of resources, separated by commas.");
        description
            .request_header::<String>(header::PREFIX, "The start of configuration keys, percent-encoded.");
        description.request_header::<String>(
            header::VIEW,
            "The use of one namespace's nodes: idle, picks, calls or none.",
        );
        description.request_header::<u64>(header::KEEPALIVE_MS, "Asks for a comment after this idle time.");
        description
            .empty_response(error::documented::REDIRECT, "With `from=leader`: another member is the leader.");
    }
}

/// Opens an event stream about namespaces and nodes.
pub(crate) async fn watch(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: Http<WatchQuery>,
) -> Result<Feed, HttpError> {
    let filter = caller.filter(request.input.ns.clone().map(Into::into)).inspect_err(|error| {
        rejection::note_reader(api, &request.client, (&request.uri, &request.headers), Some(caller), error);
    })?;
    let filter = filter.with_kinds(resource_kinds(&request.headers)?).with_secrets(caller.route_secrets());
    open(api.clone(), Caller::clone(caller), request, filter).await.map(Feed)
}

/// Opens an event stream about the configuration.
pub(crate) async fn watch_config(
    api: &Api,
    caller: &Authorized<role::Config>,
    request: Http<ConfigWatchQuery>,
) -> Result<Feed, HttpError> {
    let prefix = request.headers.get(header::PREFIX).map_or(&[][..], HeaderValue::as_bytes);
    let prefix =
        percent_decode(prefix).decode_utf8().map_err(|error| HttpError::invalid(header::PREFIX, error))?;
    let filter = caller.config_filter().within([&*prefix]);
    open(api.clone(), Caller::clone(caller), request, filter).await.map(Feed)
}

async fn open(
    api: Api,
    caller: Caller,
    request: Http<impl Into<WatchQuery>>,
    filter: FeedFilter,
) -> Result<Response, HttpError> {
    let Http { input, client, uri, headers } = request;
    let query = input.into();
    let after = cursor(&query, &headers)?;
    let condition = condition(&query)?;
    let keepalive_ms = keepalive::interval_ms(&headers)?;
    if condition == Condition::IsLeader
        && let Some(redirect) = redirect_to_leader(&api, &uri, client.security.is_tls)?
    {
        return Ok(redirect);
    }
    let place = api.limits.reserve_watch_stream(&caller)?;
    let stale = condition == Condition::None;
    // To a follower that lags, a cursor beyond its own revision looks like that of another cluster. So it catches
    // up first.
    api.prepare_read(stale).await?;
    if !stale {
        // In a new cluster, the first write would end the subscription.
        api.member().wait_for_first_revision().await;
    }
    let cluster_id = api.cluster_id()?;
    let state = api.member().state();
    let other_cluster = followed_cluster(&headers)?.filter(|followed| *followed != cluster_id);
    let foreign_cluster = other_cluster.filter(|other| !state.replaced_clusters().contains(other));
    // The revision of another cluster is meaningless here. If this cluster has replaced it, the subscriber gets a snapshot.
    // Otherwise it gets a bookmark with the id of this cluster and gives up, so that its attempts do not cost a snapshot each.
    let after = if other_cluster.is_some() { foreign_cluster.map(|_| state.revision()) } else { after };
    let gateway =
        reader::gateway(&headers, &caller, &filter).map(|gateway| Reader { foreign_cluster, ..gateway });
    let subscriber = Subscriber { gateway, direct_callers: view::callers(&headers, &caller, &filter) };
    let subscription = api.member().subscribe(after, filter);
    // Until the stream ends, it counts against the caller's limit, and its connection counts as in use.
    let held = (place, client.activity.in_use());
    let stream = EventStream::new(&api, cluster_id, subscription, condition, (caller, subscriber), held);
    Ok(api.mark_stale(stale, stream.into_response(keepalive_ms)))
}

/// Returns the condition under which the stream continues.
fn condition(query: &WatchQuery) -> Result<Condition, HttpError> {
    match (query.from, query.consistency.is_stale()) {
        (FeedSource::Any, false) => Ok(Condition::HasLeader),
        (FeedSource::Leader, false) => Ok(Condition::IsLeader),
        (FeedSource::Any, true) => Ok(Condition::None),
        (FeedSource::Leader, true) => {
            let message = "stale cannot be combined with from=leader, whose feed is always current";
            Err(HttpError::invalid("consistency", message))
        }
    }
}

/// Returns the last revision that the subscriber has. Browsers send `Last-Event-ID` when they reconnect; the
/// parameters are for people with curl.
fn cursor(query: &WatchQuery, headers: &HeaderMap) -> Result<Option<Revision>, HttpError> {
    if let Some(value) = headers.get(LAST_EVENT_ID) {
        let text = value.to_str().unwrap_or("");
        return text.parse().map(Some).map_err(|e| HttpError::invalid("Last-Event-ID", e));
    }
    match (query.since, query.last_event_id) {
        (Some(_), Some(_)) => {
            Err(HttpError::invalid("since", "is the same as last_event_id; give one of them"))
        }
        (since, last_event_id) => Ok(since.or(last_event_id)),
    }
}

/// Returns the cluster whose feed the subscriber followed until now.
fn followed_cluster(headers: &HeaderMap) -> Result<Option<ClusterId>, HttpError> {
    let Some(value) = headers.get(FOLLOWED_CLUSTER) else { return Ok(None) };
    let text = value.to_str().unwrap_or("");
    text.parse().map(Some).map_err(|e| HttpError::invalid(header::CLUSTER, e))
}

/// Returns the kinds of resources that the subscriber follows. It may name kinds of a later release, which are empty.
fn resource_kinds(headers: &HeaderMap) -> Result<Vec<KindName>, HttpError> {
    let mut kinds = Vec::new();
    for value in headers.get_all(header::RESOURCES) {
        let text = String::from_utf8_lossy(value.as_bytes());
        for kind in text.split(',').map(str::trim).filter(|kind| !kind.is_empty()) {
            kinds.push(kind.parse().map_err(|error| HttpError::invalid(header::RESOURCES, error))?);
        }
    }

    if kinds.len() > FILTER_MAX_KINDS {
        let message = format!("a watch follows at most {FILTER_MAX_KINDS} kinds, not {}", kinds.len());
        return Err(HttpError::invalid(header::RESOURCES, message));
    }
    Ok(kinds)
}

/// Returns a redirect if another member is the leader.
fn redirect_to_leader(api: &Api, uri: &Uri, is_tls: bool) -> Result<Option<Response>, HttpError> {
    let leadership = api.member().leadership();
    if leadership.is_leader {
        return Ok(None);
    }
    let leader = leadership.leader.filter(|leader| leader.id != api.member().id()).ok_or_else(|| {
        HttpError::new(ErrorCode::NoLeader, "no leader is known; try again, or ask another member")
    })?;
    let path_and_query = uri.path_and_query().map_or("/", |path_and_query| path_and_query.as_str());
    let scheme = if is_tls { "https" } else { "http" };
    let location =
        HeaderValue::try_from(format!("{scheme}://{}{path_and_query}", leader.api)).map_err(|e| {
            HttpError::new(ErrorCode::Internal, format!("the leader's address {:?}: {e}", leader.api))
        })?;
    Ok(Some(error::redirect(location)))
}
