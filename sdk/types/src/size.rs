//! Sizes in resources.

use std::fmt;
use std::str::FromStr;

use derive_more::From;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Invalid, parse};

/// A number of bytes. It is read by [`parse::size`], and written with the largest unit that is exact: `10MiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, From)]
#[serde(try_from = "Value", into = "String")]
pub struct ByteSize(u64);

impl ByteSize {
    /// Returns the number of bytes.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl FromStr for ByteSize {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        parse::size(text).map(Self)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shift, unit) = match self.0.trailing_zeros() {
            10..20 => (10, "KiB"),
            20..30 => (20, "MiB"),
            30..64 => (30, "GiB"),
            _ => (0, "B"),
        };
        write!(f, "{}{unit}", self.0 >> shift)
    }
}

parse::json_scalar!(ByteSize);
