//! Identifies a certificate chain.

use std::str::FromStr;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trust::Pin;
use crate::{Invalid, parse};

/// The SHA-256 of a whole chain, as 64 hexadecimal digits. It covers the intermediates, so that gateways fetch a corrected
/// chain of the same leaf.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, Display,
)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^[0-9a-fA-F]{64}$"))]
pub struct Fingerprint(Pin);

impl Fingerprint {
    /// Hashes DER-encoded certificates, leaf first.
    pub fn of(chain: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut bytes = Vec::new();
        for certificate in chain {
            bytes.extend_from_slice(certificate.as_ref());
        }
        Self(Pin::of(&bytes))
    }
}

impl FromStr for Fingerprint {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        text.parse().map(Self).map_err(|_| Invalid("a fingerprint has 64 hexadecimal digits".to_owned()))
    }
}

parse::json_string!(Fingerprint);
