//! HTTP/1.1 messages as bytes: where they end, which of them are refused, and how they are changed on their way. This code uses no
//! connections.

mod body;
mod cdn_loop;
mod field;
mod forwarded;
mod head_end;
mod local_response;
mod request;
mod response;
mod target;
mod trailers;

pub(crate) use body::{Body, BodyWriter, BrokenBody};
#[cfg(any(test, fuzzing))]
pub(super) use body::{Encoding, Framing};
pub(super) use forwarded::Forwarded;
pub(super) use head_end::should_parse;
pub(crate) use local_response::LocalResponse;
pub(crate) use request::{Request, ResponseRules, read_request};
pub(crate) use response::{BadResponse, ResponseHead, ResponseReader, read_response, response_from_parts};
pub(super) use trailers::filter_trailers;
