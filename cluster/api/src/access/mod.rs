//! The sender of a request: its connection (`client`), its rights (`caller`, `rule`), and whether it is a gateway (`reader`) or a `view`.
//!
//! Tokens come from the settings, `api_tokens` and `issued`, and meet in one `table`. `authenticator` finds the caller
//! there, directly or through a `session` or `ticket`. Limits on concurrent requests keep one token from using the whole member.

pub(crate) mod api_tokens;
mod authenticator;
mod caller;
mod client;
mod expiry;
pub(crate) mod issued;
mod limits;
mod origin;
mod quota;
pub(crate) mod reader;
mod rule;
pub(crate) mod session;
mod session_store;
mod table;
pub(crate) mod ticket;
pub(crate) mod view;

pub(crate) use authenticator::{Authenticator, CallerWatch};
pub(crate) use caller::Caller;
pub(crate) use client::Client;
pub(crate) use expiry::record_expiries;
pub(crate) use limits::{RequestKind, RequestLimits};
pub(crate) use origin::{Origin, is_from_peer};
pub(crate) use quota::{Quota, Reservation, is_fair_share};
pub(crate) use rule::Access;
pub(crate) use session::SessionSecret;

#[cfg(test)]
pub(crate) mod testing {
    pub(crate) use super::caller::tests::{caller, scoped};
    pub(crate) use super::client::tests::client;
}
