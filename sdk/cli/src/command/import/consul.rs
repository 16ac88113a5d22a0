//! Reads the output of `consul kv export`, or of `/v1/kv/?recurse`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_types::{consul_kv, parse};
use serde::Deserialize;

use super::{Entry, Parsed, Stored};

#[derive(Deserialize)]
#[serde(expecting = "an object with key, flags and value")]
struct Pair {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags")]
    flags: Option<u64>,
    /// May be null, but not absent.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<String>,
}

pub(super) fn parse(bytes: &[u8], stored: &Stored) -> Parsed<Vec<Entry>> {
    let pairs: Vec<Pair> = serde_json::from_str(&parse::decode(bytes)?).map_err(|error| {
        format!("neither a zip file of Nacos nor the JSON of `consul kv export`: {error}")
    })?;
    pairs
        .iter()
        .map(|pair| entry(pair, stored).map_err(|error| format!("{:?}: {error}", pair.key).into()))
        .collect()
}

fn entry(pair: &Pair, stored: &Stored) -> Parsed<Entry> {
    let key = consul_kv::key(&pair.key)?;
    if key.as_str() == consul_kv::PREFIX {
        return Err("the key is empty".into());
    }

    // The program `base64` wraps its lines, and Consul accepts that.
    let encoded = pair.value.as_deref().unwrap_or_default().replace(['\r', '\n'], "");
    let bytes = BASE64.decode(encoded).map_err(|error| format!("the value is not base64: {error}"))?;
    let description =
        consul_kv::description(pair.flags.unwrap_or(0), stored.get(&key).map(|it| &it.description));
    Ok(Entry { key, value: consul_kv::encode(&bytes)?, description })
}
