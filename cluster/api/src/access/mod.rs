//! The sender of a request: its connection (`client`), its token (`caller`), and whether it is a gateway (`reader`).
//! `api_tokens` has the tokens of the replicated configuration. Limits on concurrent requests
//! keep one token from using the whole member.

pub(crate) mod api_tokens;
mod caller;
mod client;
mod limits;
mod origin;
mod quota;
pub(crate) mod reader;
mod rule;

pub(crate) use caller::Caller;
pub(crate) use client::Client;
pub(crate) use limits::{RequestKind, RequestLimits};
pub(crate) use origin::Origin;
pub(crate) use quota::{Quota, Reservation};
pub(crate) use rule::Access;

#[cfg(test)]
pub(crate) mod testing {
    pub(crate) use super::caller::tests::caller;
    pub(crate) use super::client::tests::client;
}
