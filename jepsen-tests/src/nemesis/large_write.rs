//! Writes large configuration values, which load the links between members but not the watchers of nodes.

use std::time::Duration;

use kenger_types::api::path;
use kenger_types::config::ValueType;
use serde_json::{Value, json};

use crate::harness::Api;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Writes a random value under a new key. Returns its revision if it is acknowledged in time.
pub(super) async fn large_write(api: &Api, bytes: usize, rng: &mut fastrand::Rng) -> Option<u64> {
    let value: String = std::iter::repeat_with(|| rng.alphanumeric()).take(bytes).collect();
    let body =
        json!({ "key": format!("large-{}", rng.u64(..)), "value": value, "value_type": ValueType::Str });

    let response = api.with_timeout(TIMEOUT).try_post::<Value>(path::CONFIG_ADD, &body).await;
    response.revision.filter(|_| response.reply.is_acknowledged())
}
