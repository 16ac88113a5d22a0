//! Maps the names of other registries to namespaces. Stored nodes depend on this mapping, so it must never change.

use kenger_api::adapter::Result;
use kenger_types::limits::NAME_MAX_BYTES;
use kenger_types::{ApiError, NamespaceName};
use sha2::{Digest, Sha256};

/// Limit of each part of a foreign name, as in Nacos.
pub(crate) const PART_MAX_BYTES: usize = 512;
const HASH_DIGITS: usize = 10;

/// Joins the parts of a name with dots. If that is no valid namespace name, or could be that of other parts, it is replaced by
/// what is valid of its beginning and a hash.
pub(crate) fn namespace(field: &str, parts: &[&str]) -> Result<NamespaceName> {
    if let Some(part) = parts.iter().find(|part| !(1..=PART_MAX_BYTES).contains(&part.len())) {
        return Err(ApiError::invalid(
            field,
            format!("must have 1 to {PART_MAX_BYTES} bytes, not {}", part.len()),
        ));
    }

    let joined = parts.join(".");
    let is_ambiguous = parts.iter().skip(1).any(|part| part.contains('.'));
    if let Ok(name) = joined.parse::<NamespaceName>()
        && name.as_str() == joined
        && !is_ambiguous
    {
        return Ok(name);
    }
    hashed(field, parts)
}

/// Returns a name that no other parts have.
pub(crate) fn hashed(field: &str, parts: &[&str]) -> Result<NamespaceName> {
    let valid = |char: char| if char.is_ascii_alphanumeric() || "._".contains(char) { char } else { '-' };
    let beginning: String =
        parts.join(".").chars().map(valid).take(NAME_MAX_BYTES - HASH_DIGITS - 1).collect();
    format!("{beginning}-{}", hash(parts.join("\0"))).parse().map_err(|error| ApiError::invalid(field, error))
}

pub(crate) fn hash(text: impl AsRef<[u8]>) -> String {
    let mut digits = format!("{:x}", Sha256::digest(text));
    digits.truncate(HASH_DIGITS);
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(parts: &[&str]) -> String {
        namespace("name", parts).unwrap().to_string()
    }

    #[test]
    fn valid_names_are_kept() {
        assert_eq!(mapped(&["com.example.Web"]), "com.example.Web");
        assert_eq!(mapped(&["web", "PAY", "test"]), "web.PAY.test");
    }

    #[test]
    fn other_names_get_a_hash() {
        assert_eq!(mapped(&["providers:com.example.Pay::"]), "providers-com.example.Pay---052fe9ef54");
        assert_eq!(mapped(&["订单"]), "---3d5436ea23");

        let tenant = "0b5a3b0e-51c9-4f2c-9d0a-6f1f0c9f1d01";
        let long = |tenant: &str| mapped(&["customer-order-service", "DEFAULT_GROUP", tenant]);
        assert_eq!(long(tenant).len(), NAME_MAX_BYTES);
        assert_ne!(long(tenant), long(&tenant.replace("d01", "d02")));
        assert_ne!(mapped(&["web", "a.b"]), mapped(&["web", "a", "b"]));
    }

    #[test]
    fn a_name_is_bounded() {
        assert!(namespace("name", &[""]).is_err());
        assert!(namespace("name", &["web", &"x".repeat(PART_MAX_BYTES + 1)]).is_err());
    }
}
