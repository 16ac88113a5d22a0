//! How well the known leader works for this member. `health` finds that out.

use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    #[default]
    Served,
    /// The leader serves a majority, but this member's disk or links keep it out.
    LeftOut,
    /// This member knows no leader, and has no working links with a majority.
    CutOff,
    /// The leader is heard, but has no majority.
    Leaderless,
    /// The leader has a majority, but writes do not commit.
    Stalled,
    /// This member leads, but most members cannot forward requests to it.
    Unreachable,
}

impl Standing {
    /// Returns false if clients should not rely on this member to be up to date.
    pub(super) const fn has_leader(self) -> bool {
        !matches!(self, Self::LeftOut | Self::CutOff | Self::Leaderless)
    }
}

/// A standing, which an election outdates.
#[derive(Default)]
pub(super) struct TermStanding(Mutex<(u64, Standing)>);

impl TermStanding {
    pub(super) fn set(&self, term: u64, standing: Standing) {
        *self.0.lock() = (term, standing);
    }

    pub(super) fn get(&self, term: u64) -> Standing {
        let (found_in, standing) = *self.0.lock();
        if found_in == term { standing } else { Standing::default() }
    }
}
