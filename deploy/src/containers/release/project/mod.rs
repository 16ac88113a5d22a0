//! The user's Compose project: each service's [`definition`], the [`graph`] of their dependencies, and the containers of one
//! [`service`]. A [`sample`] shows what Compose makes of the file.

pub(super) mod definition;
pub(super) mod graph;
pub(super) mod sample;
pub(super) mod service;
