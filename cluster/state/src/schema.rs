//! Versions of the replicated state.

use std::fmt;

/// The version of the rules of [`State::apply`](crate::State::apply) and of the stored and sent formats.
///
/// Members of two releases apply the same log, so a new rule may only take effect when all of them know it.
/// Each state has a schema. The leader raises it with [`Command::Upgrade`](crate::Command::Upgrade) once every
/// member runs a release that knows the next one. Variants are only ever added at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Schema {
    /// Release 0.1.
    #[default]
    V1,
    /// Release 0.2: the state has the configuration, and records of removed nodes, deleted namespaces and replaced
    /// clusters.
    V2,
    /// Release 0.3: namespaces have splits.
    V3,
    /// Release 0.4: rollouts have options, and can start while the new version has most of the nodes.
    V4,
    /// Release 0.5: the reasons of rollouts have codes, and namespaces cannot crowd each other out.
    V5,
    /// Release 0.6: routes have hashes of `htpasswd`, and networks that pass during maintenance. A leadership transfer
    /// names its leader.
    V6,
    /// Release 0.7: members confirm the bytes that they receive, and tell each other which disks and links work.
    V7,
    /// Release 0.8: a namespace records whether its last rollout is a rollback.
    V8,
    /// Release 0.13: one command changes several configuration entries.
    V9,
    /// Release 0.14: the leader reviews a change together with its write, and configuration entries can be secret.
    V10,
}

impl Schema {
    /// The newest schema that this release knows.
    pub const NEWEST: Self = Self::V10;

    /// The oldest schema at which a cluster accepts writes. Every member understands it, so a leader raises an older state
    /// to it without asking. Older rules only replay stored entries.
    pub const FLOOR: Self = Self::V8;

    /// Returns the number that stands for the schema in stores and messages.
    pub const fn number(self) -> u16 {
        match self {
            Schema::V1 => 1,
            Schema::V2 => 2,
            Schema::V3 => 3,
            Schema::V4 => 4,
            Schema::V5 => 5,
            Schema::V6 => 6,
            Schema::V7 => 7,
            Schema::V8 => 8,
            Schema::V9 => 9,
            Schema::V10 => 10,
        }
    }

    /// Returns `None` if this release does not know the number.
    pub const fn from_number(number: u16) -> Option<Self> {
        match number {
            1 => Some(Schema::V1),
            2 => Some(Schema::V2),
            3 => Some(Schema::V3),
            4 => Some(Schema::V4),
            5 => Some(Schema::V5),
            6 => Some(Schema::V6),
            7 => Some(Schema::V7),
            8 => Some(Schema::V8),
            9 => Some(Schema::V9),
            10 => Some(Schema::V10),
            _ => None,
        }
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Schema::V1 => "v1",
            Schema::V2 => "v2",
            Schema::V3 => "v3",
            Schema::V4 => "v4",
            Schema::V5 => "v5",
            Schema::V6 => "v6",
            Schema::V7 => "v7",
            Schema::V8 => "v8",
            Schema::V9 => "v9",
            Schema::V10 => "v10",
        })
    }
}
