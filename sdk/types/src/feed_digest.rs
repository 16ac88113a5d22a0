//! A checksum of what a subscriber of the feed has.

use std::iter::Sum;
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::resource::ResourceKey;
use crate::schema::describe;
use crate::{NamespaceId, NodeId, Revision, parse};

/// The sum of a checksum for each namespace and each node, in any order. Silent nodes do not count.
///
/// Each change of an object gives it another `mod_revision`. So the sum of `id` and `mod_revision` shows whether a subscriber
/// has missed or misapplied a change. In JSON it is a text of 16 hexadecimal digits, because a number of this size would not be
/// exact in JavaScript.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{_0:016x}")]
pub struct FeedDigest(u64);

describe!(FeedDigest, "A checksum of the objects that a subscriber must have.", {
    "type": "string",
    "pattern": "^[0-9a-f]{16}$",
});

impl FeedDigest {
    /// Returns the part of a namespace.
    pub fn of_namespace(id: NamespaceId, mod_revision: Revision) -> Self {
        Self(mix(mix(id.0) ^ mod_revision.0))
    }

    /// Returns the part of a node.
    pub fn of_node(id: NodeId, mod_revision: Revision) -> Self {
        Self(mix(mix(!id.0) ^ mod_revision.0))
    }

    /// Returns the part of a resource. Resources have a [separate sum](crate::feed::BookmarkEvent::resource_digest).
    pub fn of_resource(key: &ResourceKey, mod_revision: Revision) -> Self {
        let bytes = key.kind.as_str().bytes().chain([0]).chain(key.name.as_str().bytes());
        Self(bytes.fold(mix(mod_revision.0), |hash, byte| mix(hash ^ u64::from(byte))))
    }

    /// Adds a part.
    #[must_use]
    pub fn plus(self, part: Self) -> Self {
        Self(self.0.wrapping_add(part.0))
    }

    /// Removes a part.
    #[must_use]
    pub fn minus(self, part: Self) -> Self {
        Self(self.0.wrapping_sub(part.0))
    }
}

impl Sum for FeedDigest {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Self::plus)
    }
}

/// The last step of splitmix64: each bit of the input changes half of the output's bits.
const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

impl FromStr for FeedDigest {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        u64::from_str_radix(text, 16).map(Self).map_err(|error| format!("{text:?} is not a digest: {error}"))
    }
}

parse::json_string!(FeedDigest);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_depends_on_each_object_and_not_on_the_order() {
        let node = |id, revision| FeedDigest::of_node(NodeId(id), Revision(revision));
        let (a, b) = (node(1, 5), node(2, 6));
        assert_eq!(a.plus(b), b.plus(a));
        assert_eq!(a.plus(b).minus(a), b);
        assert_ne!(a.plus(b), node(1, 6).plus(node(2, 5)));
        assert_ne!(a, FeedDigest::of_namespace(NamespaceId(1), Revision(5)));
        // Members and gateways of different releases compare it.
        assert_eq!(a.to_string().parse(), Ok(a));
        assert_eq!(serde_json::to_string(&a.plus(b)).unwrap(), "\"cfce7b8da42d697a\"");
    }
}
