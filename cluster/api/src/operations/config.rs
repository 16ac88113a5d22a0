//! Lists and changes the entries of the configuration.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use kenger_cluster::state::{Command, ConfigRecord, ConfigWrite, Output, Rejection, Schema};
use kenger_cluster::turns::Turn;
use kenger_cluster::{Committed, FeedFilter, ProposeError};
use kenger_types::api::{
    ConfigAdd, ConfigBatch, ConfigBatchResult, ConfigDelete, ConfigPut, ConfigRemoval, ConfigUpdate,
};
use kenger_types::config::{API_TOKENS, ConfigEntry, ConfigValue, ValueType};
use kenger_types::limits::{
    CONFIG_BATCH_MAX_BYTES, CONFIG_BATCH_MAX_WRITES, CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES,
};
use kenger_types::token::ReadablePrefixes;
use kenger_types::{ConfigId, ConfigKey, Description};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::resource::check_size;
use super::{At, Authorized, Consistency, List, Result, current_state, propose, read, role};
use crate::access::{Caller, api_tokens, is_fair_share};
use crate::api::Api;
use crate::error::HttpError;

const PAGE_SIZE_DEFAULT: u64 = 10;
/// An update of the value or the type alone depends on the other one. It starts again if another request changes the
/// entry meanwhile.
const UPDATE_ATTEMPTS_MAX: u32 = 50;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only entries whose key contains this text.
    #[serde(default)]
    pub(crate) key: String,
    /// Only entries whose key starts with this text.
    #[serde(default)]
    pub(crate) prefix: String,
    /// Default: 1.
    #[schemars(range(min = 1))]
    pub(crate) page: Option<u64>,
    /// Default: 10.
    #[schemars(range(min = 1, max = CONFIG_MAX_ENTRIES))]
    pub(crate) page_size: Option<u64>,
    #[serde(default)]
    pub(crate) consistency: Consistency,
}

/// A [`ConfigPage`](kenger_types::api::ConfigPage) whose items are not built yet.
pub(crate) struct Page {
    pub(crate) total: usize,
    pub(crate) page: u64,
    pub(crate) page_size: u64,
    pub(crate) items: List<ConfigEntry>,
    pub(crate) readable_prefixes: Option<ReadablePrefixes>,
}

/// Lists the entries whose key contains the text `key`, sorted by key.
pub(crate) async fn list(api: &Api, caller: &Authorized<role::Config>, query: ListQuery) -> Result<At<Page>> {
    let text = query.key.as_str();
    let page = in_range("page", query.page.unwrap_or(1), u64::MAX)?;
    let page_size = in_range("page_size", query.page_size.unwrap_or(PAGE_SIZE_DEFAULT), CONFIG_MAX_ENTRIES)?;
    let size = usize::try_from(page_size).unwrap_or(usize::MAX);
    let skipped = usize::try_from(page - 1).unwrap_or(usize::MAX).saturating_mul(size);
    let filter = caller.config_filter().within([query.prefix.as_str()]);

    Ok(read(api, query.consistency).await?.map(|state| {
        let readable = filter.config_in(&state).filter(|record| caller.may_read_key(record.key.as_str()));
        let mut found: Vec<_> = readable.filter(|record| record.key.as_str().contains(text)).collect();
        // kengerkit looks for a key among the first 100 results of a search for it.
        found.sort_by_key(|record| record.key.as_str() != text);

        let total = found.len();
        let records: Vec<_> = found.into_iter().skip(skipped).take(size).cloned().collect();
        let items = List::new(records.into_iter().map(|record| record.view()));
        Page { total, page, page_size, items, readable_prefixes: filter.key_prefixes() }
    }))
}

fn in_range(name: &str, number: u64, max: u64) -> Result<u64> {
    if (1..=max).contains(&number) {
        return Ok(number);
    }
    Err(HttpError::invalid(name, format!("{number} is not from 1 to {max}")))
}

pub(crate) async fn add(
    api: &Api,
    caller: &Authorized<role::Config>,
    ConfigAdd { key, value, value_type, description, secret }: ConfigAdd,
) -> Result<At<ConfigEntry>> {
    let value = checked(api, caller, &key, value_type, Cow::Owned(value)).await?;
    let description = description.unwrap_or_default();
    let _turn = check_share(api, caller, &[ConfigWrite::put(&key, &value, Some(&description))]).await?;
    change(api, caller, Command::AddConfig { key, value, description, is_secret: secret.unwrap_or(false) })
        .await
}

pub(crate) async fn update(
    api: &Api,
    caller: &Authorized<role::Config>,
    request: ConfigUpdate,
) -> Result<At<ConfigEntry>> {
    let ConfigUpdate { id, key, value, value_type, description, secret, if_revision } = request;
    let is_secret = mark(api, secret);
    let is_partial = value.is_none() || value_type.is_none();
    let mut attempts = 1;
    loop {
        let before = find(api, caller, id, key.as_ref()).await?;
        let value_type = value_type.unwrap_or(before.value.value_type());
        let value = value.as_ref().map_or_else(|| Cow::Owned(before.value.value()), Cow::Borrowed);
        let value = checked(api, caller, &before.key, value_type, value).await?;
        let _turn =
            check_share(api, caller, &[ConfigWrite::put(&before.key, &value, description.as_ref())]).await?;
        let command = Command::UpdateConfig {
            id: before.id,
            value,
            description: description.clone(),
            if_revision: if_revision.or(is_partial.then_some(before.mod_revision)),
            is_secret,
        };
        match propose(api, caller, command).await {
            Err(ProposeError::Rejected(Rejection::RevisionMismatch { .. }))
                if if_revision.is_none() && attempts < UPDATE_ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            result => return changed(api, result?).await,
        }
    }
}

/// Returns the last state of the deleted entry.
pub(crate) async fn delete(
    api: &Api,
    caller: &Authorized<role::Config>,
    ConfigDelete { id, key, if_revision }: ConfigDelete,
) -> Result<At<ConfigEntry>> {
    let record = find(api, caller, id, key.as_ref()).await?;
    caller.check_write_key(&record.key)?;
    change(api, caller, Command::DeleteConfig { id: record.id, if_revision }).await
}

pub(crate) async fn batch(
    api: &Api,
    caller: &Authorized<role::Config>,
    batch: ConfigBatch,
) -> Result<At<ConfigBatchResult>> {
    let mut writes = checked_writes(caller, batch)?;
    for write in &mut writes {
        write.is_secret = mark(api, write.is_secret);
    }
    let _turn = check_share(api, caller, &writes).await?;

    match propose(api, caller, Command::WriteConfig { writes }).await? {
        Committed { revision, output: Output::ConfigKeys(changed) } => {
            Ok(At::new(revision, ConfigBatchResult::new(revision, changed)))
        }
        Committed { output, .. } => Err(HttpError::unexpected(&output)),
    }
}

/// No entry is secret before all members know the mark, so until then only setting it must fail.
fn mark(api: &Api, secret: Option<bool>) -> Option<bool> {
    secret.filter(|is_secret| *is_secret || api.member().state().schema() >= Schema::V10)
}

/// Validates and authorizes the writes of a batch. Only `apply` knows the size of the values that they replace.
fn checked_writes(caller: &Caller, ConfigBatch { put, delete }: ConfigBatch) -> Result<Vec<ConfigWrite>> {
    check_size(put.len() + delete.len(), CONFIG_BATCH_MAX_WRITES, "writes")?;
    if put.is_empty() && delete.is_empty() {
        return Err(HttpError::invalid("put", "a batch needs at least one write in put or delete"));
    }
    let puts = put.into_iter().map(|ConfigPut { key, value, description, secret, if_revision }| {
        ConfigWrite { key, value: Some(value), description, is_secret: secret, if_revision }
    });
    let deletes = delete
        .into_iter()
        .map(|ConfigRemoval { key, if_revision }| ConfigWrite { if_revision, ..ConfigWrite::delete(&key) });
    let writes: Vec<_> = puts.chain(deletes).collect();

    let mut keys = HashSet::new();
    let mut bytes = 0;
    let no_description = Description::default();
    for ConfigWrite { key, value, description, .. } in &writes {
        caller.check_write_key(key)?;
        let invalid = |why| {
            HttpError::invalid(if value.is_some() { "put" } else { "delete" }, format!("{key:?} {why}"))
        };
        // The audit log does not store its values, so the batch could not be undone.
        if key.as_str() == API_TOKENS {
            return Err(invalid("cannot be part of a batch; change it separately"));
        }
        if !keys.insert(key) {
            return Err(invalid("appears twice in the batch"));
        }
        let description = description.as_ref().unwrap_or(&no_description);
        bytes += ConfigBatch::write_bytes(key, value.iter().map(|value| (value, description)));
    }
    check_size(bytes, CONFIG_BATCH_MAX_BYTES, "bytes")?;
    Ok(writes)
}

/// Fails if a token for some keys would leave too little of the store to others. Until the write has ended, the caller
/// keeps the turn, so that concurrent writes cannot pass the check together.
pub(super) async fn check_share(api: &Api, caller: &Caller, writes: &[ConfigWrite]) -> Result<Option<Turn>> {
    let may_grow = writes.iter().any(|write| write.value.is_some());
    let Some(prefixes) = caller.writable_prefixes().filter(|_| may_grow) else { return Ok(None) };
    let turn = api.limits.config_turn(caller).await;
    let state = current_state(api, caller).await?;

    // No prefix tells which keys were written by such a grant, so all count.
    let is_granted = writes.iter().any(|write| caller.is_granted(&write.key));
    let own_keys = if is_granted { FeedFilter::config() } else { FeedFilter::config_keys(prefixes.clone()) };

    let check =
        |unit: &str, used: u64, max: u64, size: fn(&ConfigKey, &ConfigValue, &Description) -> usize| {
            let size_of = |entry: &Arc<ConfigRecord>| size(&entry.key, &entry.value, &entry.description);
            let stored = |write: &ConfigWrite| state.config_entry(write.key.as_str());
            let size_after = |write: &ConfigWrite| {
                let description =
                    write.description.as_ref().or(stored(write).map(|entry| &entry.description));
                Some(size(&write.key, write.value.as_ref()?, &description.cloned().unwrap_or_default()))
            };
            let before: usize = writes.iter().filter_map(stored).map(size_of).sum();
            let more = writes.iter().filter_map(size_after).sum::<usize>().saturating_sub(before);
            let used = used as usize + more;
            let free = (max as usize).saturating_sub(used);
            // Until the store is nearly full, the token's share need not be counted.
            if more == 0 || is_fair_share(used, free) {
                return Ok(());
            }

            let own = own_keys.config_in(&state).map(size_of).sum::<usize>() + more;
            if is_fair_share(own, free) {
                return Ok(());
            }
            Err(Rejection::ConfigFull(format!(
                "{max} {unit}, and the keys of the token {:?} would take {own} and leave too few to others",
                caller.name()
            )))
        };
    let (entries, bytes) = state.config_usage();
    check("entries", entries, CONFIG_MAX_ENTRIES, |_, _, _| 1)?;
    check("bytes", bytes, CONFIG_MAX_BYTES, ConfigRecord::bytes_of)?;
    Ok(Some(turn))
}

async fn change(api: &Api, caller: &Caller, command: Command) -> Result<At<ConfigEntry>> {
    changed(api, propose(api, caller, command).await?).await
}

/// Returns the entry after a change.
async fn changed(api: &Api, Committed { revision, output }: Committed) -> Result<At<ConfigEntry>> {
    match output {
        Output::Config(record) => {
            if record.key.as_str() == API_TOKENS {
                // This member must not accept a removed token in the next request. The change was made, even if this fails.
                let _ = api.prepare_read(false).await;
            }
            Ok(At::new(revision, record.view()))
        }
        other => Err(HttpError::unexpected(&other)),
    }
}

/// Finds an entry to change. The error does not reveal whether an entry exists that the caller may not read.
async fn find(
    api: &Api,
    caller: &Caller,
    id: Option<ConfigId>,
    key: Option<&ConfigKey>,
) -> Result<Arc<ConfigRecord>> {
    let check = |name: &str| HttpError::invalid(name, "give either the id or the key of the entry");
    key.map(|key| caller.check_write_key(key)).transpose()?;

    let state = current_state(api, caller).await?;
    let (found, sought) = match (id, key) {
        (Some(id), None) => (state.config_entry_by_id(id), format!("with id {id}")),
        (None, Some(key)) => (state.config_entry(key.as_str()), format!("{key:?}")),
        (None, None) => return Err(check("key")),
        (Some(_), Some(_)) => return Err(check("id")),
    };
    let readable = found.filter(|record| caller.may_read_key(record.key.as_str()));
    readable.cloned().ok_or_else(|| Rejection::ConfigNotFound(sought).into())
}

/// Converts a value to its type. Tokens are replaced by their hashes before anything is stored or sent.
async fn checked(
    api: &Api,
    caller: &Caller,
    key: &ConfigKey,
    value_type: ValueType,
    mut value: Cow<'_, Value>,
) -> Result<ConfigValue> {
    caller.check_write_key(key)?;
    if key.as_str() == API_TOKENS {
        let hashed = api_tokens::hashed(value_type, value.into_owned());
        value = Cow::Owned(hashed.map_err(|e| HttpError::invalid("value", e))?);
        let state = current_state(api, caller).await?;
        api_tokens::check_not_issued(&value, &state).map_err(|e| HttpError::invalid("value", e))?;
    }
    ConfigValue::new(value_type, &value).map_err(|e| HttpError::invalid("value", e))
}
