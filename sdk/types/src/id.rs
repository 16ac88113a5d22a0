//! Identifiers and revisions. Each has a type of its own, so that they cannot be confused.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::Invalid;
use crate::schema::describe;

macro_rules! number_id {
    ($(#[doc = $doc:literal])* $name:ident) => {
        $(#[doc = $doc])*
        #[derive(
            Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
        )]
        #[serde(transparent)]
        pub struct $name(pub u64);

        describe!($name, concat!($($doc, "\n"),*), { "type": "integer", "format": "uint64", "minimum": 0 });

        impl FromStr for $name {
            type Err = Invalid;

            fn from_str(text: &str) -> Result<Self, Invalid> {
                text.parse().map(Self).map_err(|_| Invalid(format!("`{text}` is not a whole number from 0 to {}", u64::MAX)))
            }
        }
    };
}

macro_rules! random_id {
    ($(#[doc = $doc:literal])* $name:ident) => {
        $(#[doc = $doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(pub u128);

        describe!($name, concat!($($doc, "\n"),*), { "type": "string", "pattern": "^[0-9a-f]{32}$" });

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = Invalid;

            fn from_str(text: &str) -> Result<Self, Invalid> {
                let digits = text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
                match u128::from_str_radix(text, 16) {
                    Ok(id) if digits => Ok(Self(id)),
                    _ => Err(Invalid(format!("`{text}` is not 32 lower-case hexadecimal digits"))),
                }
            }
        }

        $crate::parse::json_string!($name);
    };
}

number_id!(
    /// The id of a namespace. Never reused within a cluster's history.
    NamespaceId
);
number_id!(
    /// The id of a node's registration. A node that is removed and registers again gets a new one.
    NodeId
);
number_id!(
    /// The id of a configuration entry. Never reused within a cluster's history.
    ConfigId
);
number_id!(
    /// The id of a member, a registry process of the Raft cluster. Chosen by the operator, 1 or more.
    MemberId
);
number_id!(
    /// A version of the registry's state. Each command that changes something observable increases it by one;
    /// it never decreases. A new cluster starts at its clock in milliseconds since 1970, so that clients of
    /// an earlier cluster do not see it go back.
    Revision
);
random_id!(
    /// The id of a cluster, chosen at random when the cluster starts for the first time. In JSON 32
    /// hexadecimal digits.
    ClusterId
);
random_id!(
    /// The id of a member's data directory, chosen at random when the directory is created. It distinguishes
    /// a member that has lost its data from the same member before.
    Incarnation
);
random_id!(
    /// The id of the process of a gateway or a direct caller, chosen at random when it starts.
    ProcessId
);

impl Revision {
    /// Returns the revision after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
