//! HTTP/1.1 messages as bytes: where they end, which of them are refused, and how they are changed on their way. This code uses no
//! connections.

mod body;
mod cdn_loop;
mod error_response;
mod field;
mod forwarded;
mod head_end;
mod request;
mod response;
mod target;

pub(crate) use body::{Body, BrokenBody};
#[cfg(any(test, fuzzing))]
pub(super) use body::{Encoding, Framing};
pub(super) use error_response::write_error;
pub(super) use forwarded::Forwarded;
pub(super) use head_end::should_parse;
pub(crate) use request::{Request, ResponseRules, read_request};
pub(crate) use response::{BadResponse, ResponseHead, read_response};
