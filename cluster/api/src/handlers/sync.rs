//! `/api/upstream/sync`: the nodes that receive traffic, for gateways that poll.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{RawQuery, State};
use axum::http::header::{ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use kenger_cluster::state::{NodeRecord, State as Registry};
use kenger_cluster::{FeedFilter, FeedItem, Reader};
use kenger_types::api::SyncNode;
use kenger_types::{ErrorCode, HealthPath, NamespaceName, Revision, Wait, Weight};

use crate::access::{Caller, Client, reader};
use crate::api::Api;
use crate::error::{self, HttpError};
use crate::fold::FoldedWeights;
use crate::wire::query::Query;
use crate::wire::response;

/// Lists nodes by namespace: online nodes, and silent nodes while they are most of the namespace (see
/// [`kenger_types::silence`]). Recently deleted namespaces have an empty list. With `since` and `wait`, the
/// response waits for a change after that revision.
pub(crate) async fn sync(
    State(api): State<Api>,
    Extension(client): Extension<Client>,
    caller: Caller,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let query = Query::parse(query.as_deref(), &["ns", "since", "wait", "consistency"])?;
    let filter = caller.filter(query.namespaces()?)?;
    let stale = query.is_stale()?;
    let waiting = waiting(&query)?;
    api.prepare_read(stale).await?;
    if let Some((since, wait)) = waiting {
        let mut token_changes = api.token_changes();
        let has_changed = tokio::select! {
            biased;
            () = token_changes.removed(&api, &caller) => return Err(HttpError::unknown_token()),
            has_changed = changed_since(&api, since, &filter, wait) => has_changed,
        };
        if !has_changed {
            // No change arrived here, but another member may have acknowledged one in the meantime.
            api.prepare_read(stale).await?;
        }
    }
    let state = api.member().state();
    let etag = etag(&api, &state, &filter)?;
    let known = headers.get_all(IF_NONE_MATCH).iter().any(|value| matches(value, &etag));
    let mut response = if known {
        error::not_modified(etag)
    } else {
        let mut response = response::json(response::body(rendered(&state, &filter)));
        response.headers_mut().insert(ETAG, etag);
        response
    };
    let poller = reader::poller(&client, &headers, &filter);
    api.member().note_reader(Reader { revision: state.revision(), ..poller });
    response = response::with_revision(response, state.revision());
    Ok(api.mark_stale(stale, response))
}

fn waiting(query: &Query) -> Result<Option<(Revision, Duration)>, HttpError> {
    let since = query.value::<Revision>("since")?;
    let Some(wait) = query.value::<Wait>("wait")? else { return Ok(None) };
    let since =
        since.ok_or_else(|| HttpError::invalid("since", "is needed with wait: the revision of your data"))?;
    Ok(Some((since, wait.get())))
}

/// Waits until a change after `since` matches the filter. Returns false after `wait`. Returns true at once if the
/// feed does not have `since`.
async fn changed_since(api: &Api, since: Revision, filter: &FeedFilter, wait: Duration) -> bool {
    let mut subscription = api.member().subscribe(Some(since), filter.clone());
    let changed = async {
        loop {
            match subscription.next().await {
                Ok(FeedItem::UpToDate(_)) => {}
                // Only the configuration has changed.
                Ok(FeedItem::Event(event)) if event.changes.is_empty() => {}
                Ok(FeedItem::Event(_) | FeedItem::Snapshot(_)) | Err(_) => return,
            }
        }
    };
    tokio::select! {
        () = changed => true,
        () = tokio::time::sleep(wait) => false,
        () = api.stopping().cancelled() => true,
    }
}

/// Equal tags mean equal bodies. The number of deleted namespaces is part of the tag because they are forgotten
/// without a new revision.
fn etag(api: &Api, state: &Registry, filter: &FeedFilter) -> Result<HeaderValue, HttpError> {
    let cluster_id = api.cluster_id()?;
    let mut visible = DefaultHasher::new();
    filter.hash(&mut visible);
    state.deleted_namespaces().len().hash(&mut visible);
    let tag = format!("\"{cluster_id}-{}-{:016x}\"", state.revision(), visible.finish());
    HeaderValue::try_from(tag).map_err(|e| HttpError::new(ErrorCode::Internal, e.to_string()))
}

/// RFC 9110 section 13.1.2: a list of tags, compared weakly, or `*`.
fn matches(if_none_match: &HeaderValue, etag: &HeaderValue) -> bool {
    let (Ok(list), Ok(etag)) = (if_none_match.to_str(), etag.to_str()) else { return false };
    list.split(',').map(str::trim).any(|tag| tag == "*" || tag.strip_prefix("W/").unwrap_or(tag) == etag)
}

enum Piece {
    Text(String),
    Namespace { name: NamespaceName, health_path: HealthPath, is_first: bool },
    Node { record: Arc<NodeRecord>, weight: Weight, default_path: HealthPath, is_first: bool },
}

fn rendered(state: &Registry, filter: &FeedFilter) -> impl Iterator<Item = Bytes> + use<> {
    let mut pieces =
        vec![Piece::Text(format!(r#"{{"code":0,"message":"ok","version":{},"data":{{"#, state.revision()))];
    let present = state.namespaces().filter(|namespace| filter.wants(&namespace.name));
    let deleted = state.deleted_namespaces().filter(|name| filter.wants(name));
    let all = present
        .map(|it| {
            (&it.name, it.health_path.clone(), state.candidates_of(it.id), FoldedWeights::new(state, it))
        })
        .chain(deleted.map(|name| (name, HealthPath::default(), Vec::new(), None)));
    for (name, health_path, nodes, folded) in all {
        let is_first = pieces.len() == 1;
        pieces.push(Piece::Namespace { name: name.clone(), health_path: health_path.clone(), is_first });
        pieces.extend(nodes.into_iter().enumerate().map(|(i, record)| Piece::Node {
            weight: folded.as_ref().map_or_else(|| record.weight(), |folded| folded.of(&record)),
            record,
            default_path: health_path.clone(),
            is_first: i == 0,
        }));
        pieces.push(Piece::Text("]}".to_owned()));
    }
    pieces.push(Piece::Text("}}".to_owned()));
    response::chunks(pieces, |piece, out| match piece {
        Piece::Text(text) => out.extend_from_slice(text.as_bytes()),
        Piece::Namespace { name, health_path, is_first } => {
            separate(is_first, out);
            response::write_json(&name, out);
            out.extend_from_slice(br#":{"health_path":"#);
            response::write_json(&health_path, out);
            out.extend_from_slice(br#","nodes":["#);
        }
        Piece::Node { record, weight, default_path, is_first } => {
            separate(is_first, out);
            let node = SyncNode {
                host: record.host.clone(),
                port: record.port,
                weight,
                health_path: record.health_path.clone().unwrap_or(default_path),
                metadata: record.metadata.clone(),
            };
            response::write_json(&node, out);
        }
    })
}

fn separate(is_first: bool, out: &mut Vec<u8>) {
    if !is_first {
        out.push(b',');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_matches_weak_tags_and_lists() {
        let etag = HeaderValue::from_static("\"c-7-00\"");
        for (value, same) in [
            ("\"c-7-00\"", true),
            ("W/\"c-7-00\"", true),
            ("\"x\", \"c-7-00\"", true),
            ("*", true),
            ("\"c-7-01\"", false),
            ("c-7-00", false),
            ("", false),
        ] {
            assert_eq!(matches(&HeaderValue::from_static(value), &etag), same, "{value}");
        }
    }

    #[test]
    fn wait_needs_a_revision_and_has_a_limit() {
        let parse = |text: &str| {
            let query = Query::parse(Some(text), &["since", "wait"]).unwrap();
            waiting(&query).map_err(|error| error.error().field.clone().unwrap())
        };
        assert_eq!(parse("since=7&wait=30s"), Ok(Some((Revision(7), Duration::from_secs(30)))));
        assert_eq!(parse("since=7&wait=1500ms"), Ok(Some((Revision(7), Duration::from_millis(1_500)))));
        assert_eq!(parse("since=7"), Ok(None));
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse("wait=30s"), Err("since".to_owned()));
        for wrong in ["wait=3M&since=1", "wait=301s&since=1", "wait=-1s&since=1", "wait=&since=1"] {
            assert_eq!(parse(wrong), Err("wait".to_owned()), "{wrong}");
        }
        assert_eq!(parse("wait=1s&since=x"), Err("since".to_owned()));
    }
}
