//! Keeps the revision that each gateway routes by, and its requests to draining nodes, on the leader.
//!
//! Gateways report to any member, which passes the report on to the leader. For clients that cannot report, members
//! note which revision was sent to them. The leader keeps all of this in memory ([`table`]) and answers questions about
//! it ([`keeper`]). It sends the list of known gateways to the other members ([`message`]), so that the next leader also
//! waits for gateways that have not reported to it yet. From the gateways' votes, it decides which nodes lookups avoid ([`verdict`]).

mod keeper;
mod known;
mod marker;
mod message;
mod rate;
mod table;
mod verdict;

pub(crate) use keeper::GatewayKeeper;
pub(crate) use marker::HealthMarker;
pub use message::{Condition, Draining, Reader};
