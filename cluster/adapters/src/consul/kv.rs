//! Consul's KV store, as entries of the configuration. [`consul_kv`] has the stored form.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures_util::future::try_join_all;
use kenger_api::adapter::{Freshness, Result, View};
use kenger_cluster::state::ConfigRecord;
use kenger_types::api::ConfigAdd;
use kenger_types::consul_kv::{self, PREFIX};
use kenger_types::{ApiError, ConfigKey, ErrorCode, Revision};
use serde_json::{Value, json};

use super::Call;
use super::query::{Query, with_index};
use super::scope::Scope;
use crate::http;

/// A write starts over if another client creates or deletes the key meanwhile.
const ATTEMPTS_MAX: usize = 10;
/// Maximum number of keys that one request deletes concurrently.
const DELETES_MAX: usize = 16;

pub(super) async fn serve(call: &Call<'_>, head: &Parts, name: &str) -> Result<Response> {
    let params = &call.params;
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return Err(ApiError::invalid("key", "must be UTF-8"));
    }
    let key = consul_kv::key(name).map_err(|error| ApiError::invalid("key", error))?;
    let cas =
        params.has("cas").then(|| http::parsed("cas", params.required("cas")?).map(Revision)).transpose()?;

    let is_done = match head.method {
        Method::GET if params.has("recurse") || params.has("keys") => return list(call, &key).await,
        Method::DELETE if params.flag("recurse")? => match cas {
            Some(_) => return Err(ApiError::invalid("cas", "cannot be combined with recurse")),
            // `kv/$PREFIX/` with an empty variable must not delete everything.
            None if key.as_str() == PREFIX && !name.is_empty() => {
                return Err(ApiError::invalid("key", "must not consist of slashes"));
            }
            None => delete_tree(call, &key).await?,
        },
        _ if key.as_str() == PREFIX => return Err(ApiError::invalid("key", "is required")),
        Method::GET => return get(call, &key).await,
        Method::PUT => put(call, &key, cas).await?,
        Method::DELETE => delete(call, &key, cas).await?,
        _ => return Err(http::unsupported_endpoint(head)),
    };
    Ok(http::json(&is_done.into()))
}

/// The index of a key that exists is its `ModifyIndex`: clients use either one to wait, and for `cas`.
async fn get(call: &Call<'_>, key: &ConfigKey) -> Result<Response> {
    let query = Query::of(call)?;
    let scope = Scope::Keys(key.as_str());
    let is_known = |view: &View| match (view.config(key), query.known) {
        (Ok(Some(record)), Some(known)) => (record.mod_revision..=view.revision()).contains(&known),
        _ => false,
    };
    let view = query.read().await?;
    let (index, view) = if view.config(key)?.is_some() {
        query.block_while(view, scope, is_known).await.map(|view| (view.revision(), view))?
    } else {
        query.block(view, scope).await?
    };

    let record = view.config(key)?;
    let response = match record {
        None => StatusCode::NOT_FOUND.into_response(),
        Some(record) if call.params.has("raw") => {
            http::text("").map(|_| consul_kv::decode(&record.value).into())
        }
        Some(record) => http::json(&json!([pair(record)])),
    };
    Ok(with_index(response, record.map_or(index, |record| record.mod_revision), call.registry))
}

async fn list(call: &Call<'_>, prefix: &ConfigKey) -> Result<Response> {
    let query = Query::of(call)?;
    let view = query.read().await?;
    // As in Consul, any key wakes a query for an empty prefix. Spring watches its prefixes in turn, and most are empty.
    let watched = if view.configs(prefix)?.is_empty() { PREFIX } else { prefix.as_str() };
    let render = |view: &View| render_list(call, view, prefix);
    let (index, body) = query.block_and_render(view, Scope::Keys(watched), render).await?;

    let response =
        if body.is_empty() { StatusCode::NOT_FOUND.into_response() } else { http::rendered_json(body) };
    Ok(with_index(response, index, call.registry))
}

/// Returns an empty text if nothing is found.
fn render_list(call: &Call<'_>, view: &View, prefix: &ConfigKey) -> Result<String> {
    let records = view.configs(prefix)?;
    let only_keys = call.params.has("keys");
    Ok(if records.is_empty() && !(only_keys && prefix.as_str() == PREFIX) {
        String::new()
    } else if only_keys {
        // Consul also accepts the misspelling.
        let separator = call.params.get("separator").or_else(|| call.params.get("seperator"));
        let mut names: Vec<_> = records.iter().map(|record| folder(&record.key, prefix, separator)).collect();
        names.dedup();
        Value::from(names).to_string()
    } else {
        http::json_list(records.into_iter().map(pair))
    })
}

/// Returns Consul's name of a key, up to the first separator after the prefix.
fn folder<'a>(key: &'a ConfigKey, prefix: &ConfigKey, separator: Option<&str>) -> &'a str {
    let key = key.as_str();
    let below = separator.and_then(|separator| key[prefix.as_str().len()..].split_once(separator));
    &key[PREFIX.len()..key.len() - below.map_or(0, |(_, rest)| rest.len())]
}

fn pair(record: &ConfigRecord) -> Value {
    let bytes = consul_kv::decode(&record.value);
    json!({
        "Key": &record.key.as_str()[PREFIX.len()..],
        "Value": (!bytes.is_empty()).then(|| BASE64.encode(&bytes)),
        "Flags": consul_kv::flags(&record.description),
        "LockIndex": 0,
        "CreateIndex": record.id,
        "ModifyIndex": record.mod_revision,
    })
}

/// Returns false if `cas` does not match.
async fn put(call: &Call<'_>, key: &ConfigKey, cas: Option<Revision>) -> Result<bool> {
    let principal = &call.principal;
    principal.check_may_write_key(key)?;
    let flags = call.params.parsed("flags")?.unwrap_or(0);
    let value = consul_kv::encode(call.body)
        .map_err(|error| ApiError::new(ErrorCode::PayloadTooLarge, error.to_string()))?;

    for _ in 0..ATTEMPTS_MAX {
        let view = principal.read_for_write(Freshness::Linearizable).await?;
        let before = view.config(key)?.map(|record| &record.description);
        if before.is_none() && cas > Some(Revision(0)) {
            return Ok(false);
        }

        let mut entry = ConfigAdd::new(key.clone(), value.value(), value.value_type());
        entry.description = Some(consul_kv::description(flags, before));
        match principal.put_config(entry, before.is_some(), cas).await {
            Err(ApiError { error: ErrorCode::ConfigExists | ErrorCode::ConfigNotFound, .. }) => {}
            Err(ApiError { error: ErrorCode::RevisionMismatch, .. }) => return Ok(false),
            written => return written.map(|()| true),
        }
    }
    Err(ApiError::new(ErrorCode::TooManyRequests, "other clients keep creating and deleting this key"))
}

async fn delete(call: &Call<'_>, key: &ConfigKey, if_revision: Option<Revision>) -> Result<bool> {
    match call.principal.delete_config(key.clone(), if_revision).await {
        Err(ApiError { error: ErrorCode::RevisionMismatch, .. }) => Ok(false),
        deleted => deleted.map(|()| true),
    }
}

/// Each key is a separate write, with its own record in the history.
async fn delete_tree(call: &Call<'_>, prefix: &ConfigKey) -> Result<bool> {
    call.principal.check_may_write_key(prefix)?;
    let view = call.principal.read(Freshness::Linearizable).await?;
    for records in view.configs(prefix)?.chunks(DELETES_MAX) {
        let deletes: Vec<_> = records.iter().map(|record| delete(call, &record.key, None)).collect();
        try_join_all(deletes).await.map_err(|error| {
            ApiError::new(ErrorCode::OutcomeUnknown, format!("some keys may remain: {}", error.message))
        })?;
    }
    Ok(true)
}
