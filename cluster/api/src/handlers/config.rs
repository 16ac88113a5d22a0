//! `/api/config/*`

use std::iter::once;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use kenger_cluster::state::{Command, ConfigRecord, Output, Rejection};
use kenger_cluster::{Committed, ProposeError};
use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigUpdate};
use kenger_types::config::{API_TOKENS, ConfigValue, ValueType};
use kenger_types::limits::CONFIG_MAX_ENTRIES;
use kenger_types::{ConfigId, ConfigKey, ErrorCode};
use serde_json::Value;

use crate::access::{Caller, api_tokens};
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::json::Json;
use crate::wire::query::Query;
use crate::wire::response;

const PAGE_SIZE_DEFAULT: u64 = 10;
/// An update of the value or the type alone depends on the other one. It starts again if another request changes the
/// entry meanwhile.
const UPDATE_ATTEMPTS_MAX: u32 = 50;

/// Lists the entries whose key contains the text `key`, sorted by key.
pub(crate) async fn list(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Response, HttpError> {
    let query = Query::parse(query.as_deref(), &["key", "page", "page_size", "consistency"])?;
    let text = query.text("key").unwrap_or_default();
    let page = number(&query, "page", 1, u64::MAX)?;
    let page_size = number(&query, "page_size", PAGE_SIZE_DEFAULT, CONFIG_MAX_ENTRIES)?;
    let stale = query.is_stale()?;
    api.prepare_read(stale).await?;
    let state = api.member().state();
    let mut found: Vec<_> = state.config().filter(|record| record.key.as_str().contains(text)).collect();
    // kengerkit looks for a key among the first 100 results of a search for it.
    found.sort_by_key(|record| record.key.as_str() != text);
    let total = found.len();
    let size = usize::try_from(page_size).unwrap_or(usize::MAX);
    let skipped = usize::try_from(page - 1).unwrap_or(usize::MAX).saturating_mul(size);
    let records: Vec<_> = found.into_iter().skip(skipped).take(size).cloned().collect();
    let head = format!(
        r#"{{"code":0,"message":"ok","data":{{"total":{total},"page":{page},"page_size":{page_size},"items":["#
    );
    let response = response::json(response::body(rendered(head, records)));
    Ok(api.mark_stale(stale, response::with_revision(response, state.revision())))
}

fn number(query: &Query, name: &str, default: u64, max: u64) -> Result<u64, HttpError> {
    match query.value::<u64>(name)?.unwrap_or(default) {
        number if (1..=max).contains(&number) => Ok(number),
        number => Err(HttpError::invalid(name, format!("{number} is not from 1 to {max}"))),
    }
}

fn rendered(head: String, records: Vec<Arc<ConfigRecord>>) -> impl Iterator<Item = axum::body::Bytes> {
    let items = records.into_iter().enumerate().map(|(i, record)| {
        let separator = if i == 0 { "" } else { "," };
        (separator.to_owned(), Some(record))
    });
    let pieces = once((head, None)).chain(items).chain(once(("]}}".to_owned(), None)));
    response::chunks(pieces, |(text, record), out| {
        out.extend_from_slice(text.as_bytes());
        if let Some(record) = record {
            response::write_json(&record.view(), out);
        }
    })
}

pub(crate) async fn add(
    State(api): State<Api>,
    caller: Caller,
    Json(ConfigAdd { key, value, value_type, description }): Json<ConfigAdd>,
) -> Result<Response, HttpError> {
    let value = checked(&caller, &key, value_type, value)?;
    propose(&api, &caller, Command::AddConfig { key, value, description: description.unwrap_or_default() })
        .await
}

pub(crate) async fn update(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<ConfigUpdate>,
) -> Result<Response, HttpError> {
    let ConfigUpdate { id, key, value, value_type, description, if_revision } = body;
    let is_partial = value.is_none() || value_type.is_none();
    let mut attempts = 1;
    loop {
        let before = find(&api, id, key.as_ref()).await?;
        let value_type = value_type.unwrap_or(before.value.value_type());
        let value = value.clone().unwrap_or_else(|| before.value.value());
        let value = checked(&caller, &before.key, value_type, value)?;
        let command = Command::UpdateConfig {
            id: before.id,
            value,
            description: description.clone(),
            if_revision: if_revision.or(is_partial.then_some(before.mod_revision)),
        };
        match api.member().propose(command, caller.actor()).await {
            Err(ProposeError::Rejected(Rejection::RevisionMismatch { .. }))
                if if_revision.is_none() && attempts < UPDATE_ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            result => return answer(&api, result).await,
        }
    }
}

/// Returns the last state of the deleted entry.
pub(crate) async fn delete(
    State(api): State<Api>,
    caller: Caller,
    Json(ConfigDelete { id, key, if_revision }): Json<ConfigDelete>,
) -> Result<Response, HttpError> {
    let record = find(&api, id, key.as_ref()).await?;
    check_key(&caller, &record.key)?;
    propose(&api, &caller, Command::DeleteConfig { id: record.id, if_revision }).await
}

async fn propose(api: &Api, caller: &Caller, command: Command) -> Result<Response, HttpError> {
    answer(api, api.member().propose(command, caller.actor()).await).await
}

async fn answer(api: &Api, result: Result<Committed, ProposeError>) -> Result<Response, HttpError> {
    let Committed { revision, output } = result?;
    match output {
        Output::Config(record) => {
            if record.key.as_str() == API_TOKENS {
                // This member must not accept a removed token in the next request. The change was made, even if this fails.
                let _ = api.prepare_read(false).await;
            }
            Ok(response::ok_at(revision, record.view()))
        }
        other => Err(HttpError::unexpected(&other)),
    }
}

async fn find(
    api: &Api,
    id: Option<ConfigId>,
    key: Option<&ConfigKey>,
) -> Result<Arc<ConfigRecord>, HttpError> {
    let check = |name: &str| HttpError::invalid(name, "give either the id or the key of the entry");
    api.prepare_read(false).await?;
    let state = api.member().state();
    let (found, sought) = match (id, key) {
        (Some(id), None) => (state.config_entry_by_id(id), format!("with id {id}")),
        (None, Some(key)) => (state.config_entry(key.as_str()), format!("{key:?}")),
        (None, None) => return Err(check("key")),
        (Some(_), Some(_)) => return Err(check("id")),
    };
    found.cloned().ok_or_else(|| Rejection::ConfigNotFound(sought).into())
}

/// Converts a value to its type. Tokens are replaced by their hashes before anything is stored or sent.
fn checked(
    caller: &Caller,
    key: &ConfigKey,
    value_type: ValueType,
    mut value: Value,
) -> Result<ConfigValue, HttpError> {
    check_key(caller, key)?;
    if key.as_str() == API_TOKENS {
        value = api_tokens::hashed(value_type, value).map_err(|e| HttpError::invalid("value", e))?;
    }
    ConfigValue::new(value_type, &value).map_err(|e| HttpError::invalid("value", e))
}

/// Fails if the entry has tokens of the role `admin`, and the caller does not have this role itself.
fn check_key(caller: &Caller, key: &ConfigKey) -> Result<(), HttpError> {
    if key.as_str() != API_TOKENS || (caller.is_admin() && !caller.is_scoped()) {
        return Ok(());
    }
    let message = format!("only a token with the role admin for all namespaces may change {API_TOKENS}");
    Err(HttpError::new(ErrorCode::PermissionDenied, message))
}
