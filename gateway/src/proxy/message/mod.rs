//! HTTP/1.1 messages as bytes: where they end, which of them are refused, and how they are changed on their way. This code uses no
//! connections.

mod body;
mod cdn_loop;
mod error_page;
mod field;
mod forwarded;
mod head_end;
mod local_response;
mod login;
mod media_type;
mod node_urls;
mod path_headers;
mod proxy_header;
mod request;
pub(crate) mod request_id;
mod response;
mod target;
mod trailers;

pub(crate) use body::{Body, BodyWriter, BrokenBody};
pub(super) use body::{Encoding, Framing};
pub(super) use field::{content_length, elements};
pub(crate) use forwarded::{Forwarded, Origin, Peer};
pub(super) use head_end::should_parse;
pub(crate) use local_response::{ERROR_HEADER, LocalResponse};
pub(super) use login::is_login;
pub(super) use media_type::MediaType;
pub(super) use node_urls::{NodeUrls, Site};
pub(super) use path_headers::{PathHeaders, changes_path};
pub(super) use proxy_header::{BadProxyHeader, read_proxy_header};
pub(crate) use request::{Request, ResponseRules, read_http2_request, read_request};
#[cfg(any(test, fuzzing))]
pub(super) use response::read_response;
pub(crate) use response::{BadResponse, ResponseHead, ResponseReader, response_from_parts};
pub(super) use target::host_name;
pub(super) use trailers::filter_trailers;
