//! The entries with a prefix, for the commands that must have all of them.

use kenger_sdk::{Client, ConfigQuery};
use kenger_types::config::ConfigEntry;
use kenger_types::limits::CONFIG_MAX_ENTRIES;
use kenger_types::token::{KeyPrefix, ReadablePrefixes};

use crate::command::{consistency, remark_staleness};
use crate::error::CommandError;
use crate::output::Output;

/// Returns them at one revision, sorted by key. No prefix covers `api_tokens`.
pub(super) async fn read(
    client: &Client,
    prefix: &KeyPrefix,
    stale: bool,
    output: Output,
) -> Result<Vec<ConfigEntry>, CommandError> {
    let query = ConfigQuery {
        prefix: Some(prefix.as_str().to_owned()).filter(|prefix| !prefix.is_empty()),
        page_size: Some(CONFIG_MAX_ENTRIES),
        consistency: consistency(stale),
        ..ConfigQuery::default()
    };
    let answer = client.config(&query).await?;
    check_covered(prefix.as_str(), answer.data.readable_prefixes.as_ref())?;
    remark_staleness(&answer, stale, output);

    Ok(answer.data.items.into_iter().filter(|entry| prefix.covers(entry.key.as_str())).collect())
}

/// Members leave out the keys that a token may not read, and a part of the entries would look like all.
pub(super) fn check_covered(prefix: &str, readable: Option<&ReadablePrefixes>) -> Result<(), CommandError> {
    match readable.filter(|readable| !readable.covers(prefix)) {
        Some(readable) => Err(CommandError::Denied(format!(
            "the token does not cover all configuration keys {prefix}*; it may read only {readable}"
        ))),
        None => Ok(()),
    }
}
