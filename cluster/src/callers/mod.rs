//! Keeps what the registry knows of direct callers: the clients that call a service's nodes without a gateway.
//!
//! Each member remembers which kinds of them it has served ([`sightings`]). During a rollout, SDKs report their calls to any member,
//! and the leader sums them ([`keeper`]). All of this stays in memory, and no caller is listed or awaited.

mod keeper;
mod sightings;

pub(crate) use keeper::CallerKeeper;
pub use sightings::{CallerKind, Callers};
