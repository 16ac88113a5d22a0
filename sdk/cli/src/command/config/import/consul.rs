//! Reads the output of `consul kv export`, or of `/v1/kv/?recurse`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_types::api::ConfigPut;
use kenger_types::consul_kv;
use serde::Deserialize;

use super::{Parsed, Stored};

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

pub(super) fn parse(text: &str, stored: &Stored) -> Parsed<Vec<ConfigPut>> {
    let pairs: Vec<Pair> = serde_json::from_str(text)
        .map_err(|error| format!("without value_type, expected the JSON of `consul kv export`: {error}"))?;
    pairs
        .iter()
        .map(|pair| entry(pair, stored).map_err(|error| format!("{:?}: {error}", pair.key).into()))
        .collect()
}

fn entry(pair: &Pair, stored: &Stored) -> Parsed<ConfigPut> {
    let key = consul_kv::key(&pair.key)?;
    if key.as_str() == consul_kv::PREFIX {
        return Err("the key is empty".into());
    }

    // The program `base64` wraps its lines, and Consul accepts that.
    let encoded = pair.value.as_deref().unwrap_or_default().replace(['\r', '\n'], "");
    let bytes = BASE64.decode(encoded).map_err(|error| format!("the value is not base64: {error}"))?;
    let description =
        consul_kv::description(pair.flags.unwrap_or(0), stored.get(&key).map(|it| &it.content.description));
    Ok(ConfigPut { description: Some(description), ..ConfigPut::new(key, consul_kv::encode(&bytes)?) })
}
