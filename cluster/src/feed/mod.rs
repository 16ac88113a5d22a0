//! The change feed of one member: ordered, without gaps or duplicates, and resumable.
//!
//! `apply` publishes events into a bounded ring, and subscribers read from it at their own pace. A subscriber
//! that is so slow that the ring has dropped its next event is disconnected; it never slows `apply`.
//!
//! Modules import each other in one direction: `filter` ← `event` ← `ring`, `interests` ← `snapshot` ← `shared` (the ring
//! under its lock) ← `subscription` ← `hub`.

mod event;
mod filter;
mod hub;
mod interests;
mod ring;
mod shared;
mod snapshot;
mod subscription;
#[cfg(test)]
mod tests;

pub use event::FeedEvent;
pub use filter::{FeedFilter, RouteSecrets};
pub(crate) use hub::Hub;
pub use shared::{FeedStats, RING_MAX_BYTES};
pub use snapshot::SnapshotItem;
pub use subscription::{FeedEnd, FeedItem, Subscription};
