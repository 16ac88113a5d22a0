//! The user's Compose project: each service's [`definition`], and the [`graph`] of their dependencies.

pub(super) mod definition;
pub(super) mod graph;
