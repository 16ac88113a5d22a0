//! HTTP/1.1 messages as bytes: where they end, which of them are refused, and how they are changed on their way. This code uses no
//! connections.

mod body;
mod cdn_loop;
mod field;
mod forwarded;
mod head_end;
mod local_response;
mod media_type;
mod request;
mod response;
mod target;
mod trailers;

pub(crate) use body::{Body, BodyWriter, BrokenBody};
pub(super) use body::{Encoding, Framing};
pub(super) use field::{content_length, elements};
pub(super) use forwarded::Forwarded;
pub(super) use head_end::should_parse;
pub(crate) use local_response::{ERROR_HEADER, LocalResponse};
pub(super) use media_type::MediaType;
pub(crate) use request::{Request, ResponseRules, read_http2_request, read_request};
pub(crate) use response::{BadResponse, ResponseHead, ResponseReader, read_response, response_from_parts};
pub(super) use trailers::filter_trailers;
