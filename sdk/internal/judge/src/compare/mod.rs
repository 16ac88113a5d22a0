//! Finds evidence that the canary is worse.
//!
//! [`relevance`] says what can count against it. [`population`] and [`path`] choose the requests of a [`comparison`], on which [`rollback`]
//! runs a sequential test. [`gap`] finds paths with too few requests for that test, and [`page`] compares single URLs.
//! [`analysis`] runs all of this, on the leader and on a gateway that is cut off, and [`verdict`] puts the result into words.
//! [`probation`] applies the sequential test to a version that has no rollout.

pub(crate) mod analysis;
pub(crate) mod breadth;
pub(crate) mod comparison;
pub(crate) mod gap;
pub(crate) mod page;
pub(crate) mod path;
pub(crate) mod population;
pub(crate) mod probation;
pub(crate) mod relevance;
pub(crate) mod rollback;
pub(crate) mod trend;
pub(crate) mod verdict;
