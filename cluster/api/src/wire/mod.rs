//! Parses requests and renders responses.

pub(crate) mod events;
pub(crate) mod json;
pub(crate) mod pooled_body;
pub(crate) mod query;
pub(crate) mod response;
pub(crate) mod unsent;
