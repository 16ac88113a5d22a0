//! The interface for adapters, which serve the protocols of other registries.
//!
//! An adapter parses a request, turns its [`Connection`] and token into a [`Principal`], and calls that. So it is subject to
//! the API's TLS mode, roles, limits, quotas and audit log. [`Registry`] is for work that no client has asked for.
//!
//! Modules import each other in one direction: `view` ← `principal` ← `connection` ← `http`; `registry` stands alone.

mod connection;
mod http;
mod principal;
mod registry;
mod view;

pub use connection::{BodyMemory, Connection};
pub(crate) use http::mount;
pub use http::{HttpAdapter, Request};
pub use principal::{Freshness, Principal, StreamPermit};
pub use registry::Registry;
pub use view::View;

pub use crate::fold::{Candidate, FoldedWeights};
pub use crate::renderings::Rendering;

pub type Result<T> = std::result::Result<T, kenger_types::ApiError>;
