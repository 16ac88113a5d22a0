//! The configuration entry `api_tokens`: a list of tokens with the role `admin`, which all members accept.
//!
//! Clients write plain tokens. Members store and return only their hashes, and leave hashes in a written list as they
//! are, so that a client can write back the list that it has read.

use std::collections::HashSet;

use kenger_cluster::state::State;
use kenger_types::config::{API_TOKENS, ValueType};
use kenger_types::parse;
use serde_json::Value;

use super::issued::IssuedToken;
use crate::token::{TOKENS_MAX, TokenHash};

/// Distinguishes a hash from a token, which may have 64 hexadecimal digits, too.
const HASH_PREFIX: &str = "sha256:";

/// Replaces the tokens of a list by their hashes. The error message contains no token.
pub(crate) fn hashed(value_type: ValueType, value: Value) -> Result<Value, String> {
    let Value::Array(items) = value else {
        return Err(format!("{API_TOKENS} is a list of tokens, such as [\"TOKEN\"]"));
    };
    if value_type != ValueType::Json {
        return Err(format!("{API_TOKENS} is a list of tokens, so its type is json, not {value_type}"));
    }
    if items.len() > TOKENS_MAX {
        return Err(format!("{} tokens are more than the {TOKENS_MAX} that are allowed", items.len()));
    }
    let hashed = items.iter().enumerate().map(|(i, item)| {
        let text = item.as_str().ok_or_else(|| format!("[{i}] is not a string"))?;
        let token = parse::token(text).map_err(|error| format!("[{i}]: {error}"))?;
        Ok(parse_hash(token).unwrap_or_else(|| TokenHash::of_secret(token)))
    });
    hashed.map(|hash| hash.map(list_item)).collect()
}

/// Returns a hash as the stored list has it.
pub(crate) fn list_item(hash: TokenHash) -> String {
    format!("{HASH_PREFIX}{hash:x}")
}

/// Fails if a hashed list has an issued token, which would become valid again when its ended record is deleted.
pub(crate) fn check_not_issued(list: &Value, state: &State) -> Result<(), String> {
    let listed: HashSet<_> = hashes_in(list).collect();
    let issued = state
        .resources::<IssuedToken>()
        .find(|token| token.value.hashes().any(|hash| listed.contains(&hash)));
    let Some(token) = issued else { return Ok(()) };

    let name = &token.record.key.name;
    Err(format!(
        "the issued token {name:?} would outlive its revocation in {API_TOKENS}; remove it from the list"
    ))
}

fn hashes_in(list: &Value) -> impl Iterator<Item = TokenHash> {
    list.as_array().into_iter().flatten().filter_map(|item| parse_hash(item.as_str()?))
}

fn parse_hash(text: &str) -> Option<TokenHash> {
    text.strip_prefix(HASH_PREFIX)?.parse().ok()
}

/// Returns the hashes that the entry has.
pub(crate) fn hashes(state: &State) -> Vec<TokenHash> {
    let value = state.config_entry(API_TOKENS).map(|record| record.value.value());
    value.iter().flat_map(hashes_in).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tokens_are_hashed_and_hashes_stay_as_they_are() {
        // echo -n defaultToken | sha256sum
        let hash = "sha256:6f1e435592e55331fd008d2214cf001338bd7a3fc5af0b35037599b5a9bf58b7";
        let list = json!([hash]);
        assert_eq!(hashed(ValueType::Json, json!(["defaultToken"])).unwrap(), list);
        assert_eq!(hashed(ValueType::Json, list.clone()).unwrap(), list);
        // A token of 64 digits is not taken for a hash.
        let digits = hash.strip_prefix(HASH_PREFIX).unwrap();
        assert_ne!(hashed(ValueType::Json, json!([digits])).unwrap(), list);
    }

    #[test]
    fn only_a_list_of_valid_tokens_is_accepted_and_errors_do_not_contain_them() {
        for (value_type, value, says) in [
            (ValueType::Json, json!("geheim"), "is a list"),
            (ValueType::Str, json!(["geheim"]), "its type is json"),
            (ValueType::Json, json!(["geheim", 5]), "[1] is not a string"),
            (ValueType::Json, json!(["geheim 2"]), "[0]: a token must have only printable"),
            (ValueType::Json, json!(vec!["geheim"; TOKENS_MAX + 1]), "more than the 1000"),
        ] {
            let error = hashed(value_type, value).unwrap_err();
            assert!(error.contains(says) && !error.contains("geheim"), "{error}");
        }
    }
}
