//! `/api/upstream/sync`: the nodes that receive traffic, for gateways that poll.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::once;

use axum::body::{Body, Bytes};
use axum::http::HeaderValue;
use axum::http::header::{ETAG, IF_NONE_MATCH};
use axum::response::Response;
use kenger_cluster::Reader;
use kenger_types::api::SyncNode;
use kenger_types::{ErrorCode, HealthPath, NamespaceName, SyncEnvelope};

use crate::access::{Caller, reader};
use crate::api::Api;
use crate::endpoint::{Description, Http, Reply};
use crate::error::{self, HttpError};
use crate::operations::sync::{self, Pool, Pools, SyncQuery};
use crate::operations::{At, Authorized, Result, role};
use crate::renderings::Rendering;
use crate::wire::response;

pub(crate) async fn poll(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: Http<SyncQuery>,
) -> Result<At<Tagged>> {
    let is_long_poll = request.input.wait.is_some();
    let pools = sync::pools(api, caller, request.input).await?;
    let etag = etag(api, &pools.value)?;
    let is_known = request.headers.get_all(IF_NONE_MATCH).iter().any(|value| matches(value, &etag));

    if let Some(poller) = reader::poller(&request.client, &request.headers, caller, &pools.value.filter) {
        api.member().note_reader(Reader { revision: pools.revision, ..poller });
    }

    let body = if is_known { None } else { Some(body(api, caller, &pools.value, is_long_poll).await?) };
    Ok(pools.map(|_| Tagged { etag, body }))
}

/// Long polls for one or all namespaces share a body. Others rarely could, and streaming takes less memory.
async fn body(api: &Api, caller: &Caller, pools: &Pools, is_long_poll: bool) -> Result<Body> {
    api.admit_lookup(&pools.filter).await;
    if !is_long_poll || pools.filter.selected().count() > 1 {
        return Ok(response::body(rendered(pools)));
    }

    let revision = pools.state.revision();
    let query = format!("sync {:?} {:?}", etag(api, pools)?, pools.filter);
    let render = || Ok(Rendering { revision, body: rendered(pools).collect::<Vec<_>>().concat().into() });
    api.renderings.get(caller, query, revision, render).await.map(|rendering| rendering.body.into())
}

pub(crate) struct Tagged {
    etag: HeaderValue,
    /// `None` if the client has it already.
    body: Option<Body>,
}

impl Reply for Tagged {
    fn render(self) -> Response {
        let Some(body) = self.body else { return error::not_modified(self.etag) };

        let mut response = response::json(body);
        response.headers_mut().insert(ETAG, self.etag);
        response
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<SyncEnvelope>();
        description.response_header::<String>(ETAG.as_str(), "Equal tags mean equal bodies.");
        description.request_header::<String>(IF_NONE_MATCH.as_str(), "The `ETag` of the previous response.");
        description.empty_response(error::documented::NOT_MODIFIED, "Nothing has changed.");
    }
}

/// Equal tags mean equal bodies. The number of deleted namespaces is part of the tag because they are forgotten
/// without a new revision.
fn etag(api: &Api, Pools { state, filter }: &Pools) -> Result<HeaderValue> {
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
    Node { node: SyncNode, is_first: bool },
}

fn rendered(pools: &Pools) -> impl Iterator<Item = Bytes> + use<> {
    let head = format!(r#"{{"code":0,"message":"ok","version":{},"data":{{"#, pools.state.revision());
    let pools: Vec<_> = pools.iter().collect();
    let data = pools.into_iter().enumerate().flat_map(|(i, Pool { name, health_path, nodes })| {
        once(Piece::Namespace { name, health_path, is_first: i == 0 })
            .chain(nodes.enumerate().map(|(i, node)| Piece::Node { node, is_first: i == 0 }))
            .chain([Piece::Text("]}".to_owned())])
    });
    let pieces = once(Piece::Text(head)).chain(data).chain([Piece::Text("}}".to_owned())]);

    response::chunks(pieces, |piece, out| match piece {
        Piece::Text(text) => out.extend_from_slice(text.as_bytes()),
        Piece::Namespace { name, health_path, is_first } => {
            separate(is_first, out);
            response::write_json(&name, out);
            out.extend_from_slice(br#":{"health_path":"#);
            response::write_json(&health_path, out);
            out.extend_from_slice(br#","nodes":["#);
        }
        Piece::Node { node, is_first } => {
            separate(is_first, out);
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
}
