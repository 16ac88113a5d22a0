//! Checks for fuzzers: whatever arrives on a connection, the other side gets messages that can be read in only one way.

mod certificates;
mod filters;
mod grpc_health;
mod http2;
mod proxy_header;
mod routes;

use std::fmt;

pub use self::certificates::check_certificates;
pub use self::filters::check_filters;
pub use self::grpc_health::check_grpc_health;
pub use self::http2::check_http2_request;
pub use self::proxy_header::check_proxy_header;
pub use self::routes::check_routes;
use crate::config::{ClientConfig, UpstreamConfig};
use crate::proxy::message::{
    Body, Encoding, Forwarded, Framing, Request, ResponseRules, read_request, read_response,
};

/// Largest head in these checks; the next gateway accepts heads that have grown on their way.
const HEAD_BYTES_MAX: usize = 4_096;
const NEXT_HEAD_BYTES_MAX: usize = 4 * HEAD_BYTES_MAX;

/// A message as the other side gets it.
struct Forwarding {
    head: Vec<u8>,
    body: Vec<u8>,
    is_complete: bool,
}

impl Forwarding {
    fn bytes(&self) -> Vec<u8> {
        [&self.head[..], &self.body].concat()
    }

    /// Returns the body without its chunks, which depend on the way in which the bytes arrive.
    fn data(&self) -> Vec<u8> {
        let is_chunked =
            self.head.to_ascii_lowercase().windows(28).any(|line| line == b"\r\ntransfer-encoding: chunked");
        if !is_chunked {
            return self.body.clone();
        }
        let mut data = Vec::new();
        let read = Body::new(Framing::Chunked, Encoding::Plain).forward(&self.body, &mut data);
        assert!(read.is_ok(), "{self:?}");
        data
    }
}

impl fmt::Debug for Forwarding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = if self.is_complete { "complete" } else { "incomplete" };
        write!(f, "{:?} ({end})", String::from_utf8_lossy(&self.bytes()))
    }
}

impl PartialEq for Forwarding {
    fn eq(&self, other: &Self) -> bool {
        (&self.head, self.data(), self.is_complete) == (&other.head, other.data(), other.is_complete)
    }
}

/// Checks the requests that a client sends over one connection. They must be the same however the bytes arrive, and another gateway
/// must read each of them as one request with the same body.
pub fn check_requests(bytes: &[u8]) {
    let whole = forward_requests(bytes, bytes.len().max(1), HEAD_BYTES_MAX);
    for step in [1, 7] {
        assert_eq!(forward_requests(bytes, step, HEAD_BYTES_MAX), whole, "in pieces of {step} bytes");
    }
    for request in whole.iter().filter(|request| request.is_complete) {
        let again = forward_requests(&request.bytes(), usize::MAX, NEXT_HEAD_BYTES_MAX);
        let [again] = &again[..] else { panic!("{request:?} is read as {again:?}") };
        assert!(again.is_complete && again.data() == request.data(), "{request:?} is read as {again:?}");
    }
}

/// Reads all requests, in pieces of `step` bytes, up to the first refused request.
fn forward_requests(bytes: &[u8], step: usize, header_bytes_max: usize) -> Vec<Forwarding> {
    let config = ClientConfig { header_bytes_max, ..ClientConfig::default() };
    let forwarded = Forwarded::example(&config);
    let (mut requests, mut begin, mut end) = (Vec::new(), 0, 0);
    while end < bytes.len() {
        end = end.saturating_add(step).min(bytes.len());
        while begin < end {
            let Ok(read) = read_request(&bytes[begin..end], &config, &forwarded, Vec::new()) else {
                return requests;
            };
            let Some((length, Request { mut head, mut body, has_host, .. })) = read else { break };
            begin += length;
            if !has_host {
                head.replace("host", b"node");
            }
            let mut request = Forwarding {
                head: [head.as_bytes(), b"\r\n"].concat(),
                body: Vec::new(),
                is_complete: body.is_complete(),
            };
            while !body.is_complete() && begin < bytes.len() {
                end = end.max(begin + 1);
                let Ok((used, unchanged)) = body.forward(&bytes[begin..end], &mut request.body) else {
                    // The node has got a part of the body, and sees that the connection ends.
                    return requests;
                };
                request.body.extend_from_slice(unchanged);
                begin += used;
                if begin == end && !body.is_complete() {
                    end = end.saturating_add(step).min(bytes.len());
                }
            }
            request.is_complete = body.is_complete();
            requests.push(request);
        }
    }
    requests
}

/// Checks the response of a node, for clients of both HTTP versions. It must be the same however the bytes arrive, and another
/// gateway must read it as the same response.
pub fn check_response(bytes: &[u8]) {
    for is_http_1_0 in [false, true] {
        let rules = ResponseRules {
            is_head: false,
            is_http_1_0,
            accepts_trailers: true,
            keeps_connection: true,
            is_sending: false,
            is_private: false,
        };
        let whole = forward_response(bytes, bytes.len().max(1), HEAD_BYTES_MAX, rules);
        for step in [1, 7] {
            assert_eq!(
                forward_response(bytes, step, HEAD_BYTES_MAX, rules),
                whole,
                "in pieces of {step} bytes"
            );
        }
        if let Some(response) = whole.filter(|response| response.is_complete) {
            let again = forward_response(&response.bytes(), usize::MAX, NEXT_HEAD_BYTES_MAX, rules);
            let is_same =
                again.as_ref().is_some_and(|again| again.is_complete && again.data() == response.data());
            assert!(is_same, "{response:?} is read as {again:?}");
        }
    }
}

/// Reads a response, in pieces of `step` bytes. Returns `None` if it is refused.
fn forward_response(
    bytes: &[u8],
    step: usize,
    header_bytes_max: usize,
    rules: ResponseRules,
) -> Option<Forwarding> {
    let config = UpstreamConfig { header_bytes_max, ..UpstreamConfig::default() };
    let (mut begin, mut end) = (0, 0);
    while end < bytes.len() {
        end = end.saturating_add(step).min(bytes.len());
        let mut head = Vec::new();
        let (used, response) = read_response(&bytes[begin..end], &config, rules, false, &mut head).ok()?;
        begin += used;
        let Some(mut response) = response else { continue };
        // The time of the test.
        let text = String::from_utf8_lossy(&head).into_owned();
        let lines: Vec<&str> =
            text.split_inclusive("\r\n").filter(|line| !line.starts_with("date: ")).collect();
        let mut forwarding = Forwarding { head: lines.concat().into(), body: Vec::new(), is_complete: false };
        // The body may arrive later than the head.
        assert_eq!(response.body.forward(b"", &mut forwarding.body), Ok((0, &b""[..])));
        while !response.body.is_complete() && begin < bytes.len() {
            end = end.max(begin + 1);
            let (used, unchanged) = response.body.forward(&bytes[begin..end], &mut forwarding.body).ok()?;
            forwarding.body.extend_from_slice(unchanged);
            begin += used;
            if begin == end {
                end = end.saturating_add(step).min(bytes.len());
            }
        }
        forwarding.is_complete =
            response.body.is_complete() || response.body.end(&mut forwarding.body).is_ok();
        return Some(forwarding);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Further inputs that are made from each file of the corpus.
    const MUTATIONS: usize = 60;
    /// Bytes that have a meaning in HTTP.
    const SPECIAL: &[u8] = b"\r\n\0\t :;,/0159aAfFxX#-_";

    /// Passes the files of a corpus to a check, and changed copies of them.
    fn check_corpus(name: &str, check: fn(&[u8])) {
        let directory = format!("{}/fuzz/corpus/{name}", env!("CARGO_MANIFEST_DIR"));
        let mut random = fastrand::Rng::with_seed(1);
        let mut files: Vec<_> =
            std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
        files.sort();
        for file in files {
            let bytes = std::fs::read(file).unwrap();
            check(&bytes);
            for _ in 0..MUTATIONS {
                let mut bytes = bytes.clone();
                for _ in 0..random.usize(1..4) {
                    let at = random.usize(..=bytes.len());
                    let end = (at + random.usize(..3)).min(bytes.len());
                    let new = (0..random.usize(..3))
                        .map(|_| SPECIAL[random.usize(..SPECIAL.len())])
                        .collect::<Vec<_>>();
                    bytes.splice(at..end, new);
                }
                check(&bytes);
            }
        }
    }

    #[test]
    fn gateways_load_every_accepted_certificate() {
        check_corpus("certificates", check_certificates);
    }

    #[test]
    fn proxy_headers_do_not_depend_on_segments() {
        check_corpus("proxy_header", check_proxy_header);
    }

    #[test]
    fn requests_can_be_read_in_only_one_way() {
        check_corpus("requests", check_requests);
    }

    #[test]
    fn filters_keep_a_response_unambiguous() {
        check_corpus("filters", check_filters);
    }

    #[test]
    fn http2_requests_can_be_read_in_only_one_way() {
        check_corpus("http2_requests", check_http2_request);
    }

    #[test]
    fn a_matched_target_is_forwarded_unchanged() {
        check_corpus("routes", check_routes);
    }

    #[test]
    fn responses_can_be_read_in_only_one_way() {
        check_corpus("responses", check_response);
    }
}
