//! Applications in Docker Compose: the [`agent`] registers labelled containers, and [`release`] replaces them.
//!
//! The two share their `context`, and what they know about a `container`: its `labels`, its `version`, and its node's `metadata`.

pub mod agent;
mod container;
mod context;
mod labels;
mod metadata;
pub mod release;
mod version;
