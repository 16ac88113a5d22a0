//! Reads the head of a node's response and writes the head for the client.

use std::mem::MaybeUninit;
use std::time::Duration;

use http::StatusCode;
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};
use kenger_types::outcome::{self, OUTCOME_HEADER};

use super::body::{Body, Encoding, Framing};
use super::field::{ConnectionOptions, Field, content_length, elements};
use super::head_end::should_parse;
use super::node_urls::is_url_field;
use super::request::{ResponseRules, USUAL_LINES_MAX};
use crate::clock::http_date;
use crate::config::UpstreamConfig;
use crate::head::push_line;

const SWITCHING_PROTOCOLS: u16 = 101;
const NO_CONTENT: u16 = 204;
const NOT_MODIFIED: u16 = 304;
const ERRORS_FROM: u16 = 400;
const UNAUTHORIZED: u16 = 401;
const UPGRADE_REQUIRED: u16 = 426;

/// Maximum size of the interim responses (1xx) to one request.
const INTERIM_BYTES_MAX: usize = 64 << 10;

/// The response of a node is not valid HTTP, or too large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BadResponse;

/// The head of a response.
#[derive(Debug)]
pub(crate) struct ResponseHead {
    pub(crate) status: u16,
    pub(crate) body: Body,
    /// The node keeps the connection open after this response.
    pub(crate) node_keeps_connection: bool,
    /// The time after which the node closes an idle connection, if it announces one.
    pub(crate) keep_alive: Option<Duration>,
    /// The client can send another request over its connection.
    pub(crate) client_keeps_connection: bool,
    /// If the client is still sending its request, the node reads on, and the client need not wait for the end of the connection.
    pub(crate) wants_rest: bool,
    /// A header has a URL that may need a [`NodeUrls`](super::NodeUrls) rewrite.
    pub(crate) has_url: bool,
    /// The application reports a failure in [`OUTCOME_HEADER`].
    pub(crate) is_marked_failed: bool,
}

impl ResponseHead {
    /// Returns whether the connection changes to another protocol.
    pub(crate) fn is_upgrade(&self) -> bool {
        self.status == SWITCHING_PROTOCOLS
    }
}

/// Reads a response head that may arrive in pieces, and after interim responses.
#[derive(Debug, Default)]
pub(crate) struct ResponseReader {
    /// The unused bytes of the previous call.
    seen_bytes: usize,
    interim_bytes: usize,
}

impl ResponseReader {
    /// As [`read_response`]. `bytes` must begin with those that the previous call has not used.
    #[inline]
    pub(crate) fn read(
        &mut self,
        bytes: &[u8],
        config: &UpstreamConfig,
        rules: ResponseRules,
        asks_upgrade: bool,
        out: &mut Vec<u8>,
    ) -> Result<(usize, Option<ResponseHead>), BadResponse> {
        let seen_bytes = std::mem::replace(&mut self.seen_bytes, bytes.len());
        if !should_parse(bytes, seen_bytes, config.header_bytes_max) {
            return Ok((0, None));
        }

        let read = read_response(bytes, config, rules, asks_upgrade, out);
        if let Ok((used, None)) = read {
            self.seen_bytes -= used;
            self.interim_bytes += used;
            if self.interim_bytes > INTERIM_BYTES_MAX {
                return Err(BadResponse);
            }
        }
        read
    }
}

/// Checks the final head of an HTTP/2 response, and appends the head for the client to `text`.
pub(crate) fn response_from_parts(
    status: u16,
    lines: &[Header<'_>],
    is_end_stream: bool,
    rules: ResponseRules,
    text: &mut Vec<u8>,
) -> Result<ResponseHead, BadResponse> {
    let code =
        StatusCode::from_u16(status).ok().filter(|code| !code.is_informational()).ok_or(BadResponse)?;
    let facts = Facts::collect(lines, false, status, rules)?;
    // RFC 9113, section 8.1.1.
    if is_end_stream && matches!(facts.framing, Framing::Length(1..)) {
        return Err(BadResponse);
    }

    write_head(text, status, code.canonical_reason().unwrap_or_default(), lines, &facts, rules);
    Ok(facts.into_head(status))
}

/// Reads the head of the response at the beginning of `bytes`, and appends the head for the client to `out`. Skips interim
/// responses (1xx). Returns the number of used bytes, and the head if it is complete.
pub(crate) fn read_response(
    bytes: &[u8],
    config: &UpstreamConfig,
    rules: ResponseRules,
    asks_upgrade: bool,
    out: &mut Vec<u8>,
) -> Result<(usize, Option<ResponseHead>), BadResponse> {
    let mut used = 0;
    loop {
        let bytes = &bytes[used..];
        let mut lines = [const { MaybeUninit::uninit() }; USUAL_LINES_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let parser = ParserConfig::default();
        let mut status = parser.parse_response_with_uninit_headers(&mut parsed, bytes, &mut lines);
        let mut many_lines;
        if status == Err(httparse::Error::TooManyHeaders) {
            many_lines = vec![EMPTY_HEADER; config.header_lines_max];
            parsed = httparse::Response::new(&mut many_lines);
            status = parsed.parse(bytes);
        }
        let length = match status {
            Ok(Status::Complete(length)) if length <= config.header_bytes_max => length,
            Ok(Status::Partial) if bytes.len() < config.header_bytes_max => return Ok((used, None)),
            _ => return Err(BadResponse),
        };
        used += length;
        let status = parsed.code.ok_or(BadResponse)?;
        match status {
            SWITCHING_PROTOCOLS if !asks_upgrade => return Err(BadResponse),
            SWITCHING_PROTOCOLS | 200.. => {
                let facts = Facts::collect(parsed.headers, parsed.version == Some(0), status, rules)?;
                write_head(out, status, parsed.reason.unwrap_or_default(), parsed.headers, &facts, rules);
                return Ok((used, Some(facts.into_head(status))));
            }
            100.. => {}
            _ => return Err(BadResponse),
        }
    }
}

/// Facts about a response from its header lines, and the framing for the client.
struct Facts<'a> {
    /// The value for the client; there may be one without a body.
    length: Option<&'a [u8]>,
    /// The response has an `Upgrade` header that its status requires (RFC 9110, section 7.8). With any other
    /// status, the header advertises protocols of the node that the gateway may not support.
    forwards_upgrade: bool,
    framing: Framing,
    encoding: Encoding,
    keep_alive: Option<Duration>,
    has_date: bool,
    has_url: bool,
    is_marked_failed: bool,
    connection: ConnectionOptions<'a>,
    node_keeps_connection: bool,
    client_keeps_connection: bool,
    wants_rest: bool,
}

impl<'a> Facts<'a> {
    fn collect(
        lines: &[Header<'a>],
        is_http_1_0: bool,
        status: u16,
        rules: ResponseRules,
    ) -> Result<Self, BadResponse> {
        let (mut length, mut coding, mut keep_alive) = (None, None, None);
        let mut forwards_upgrade = false;
        let mut has_url = false;
        let mut is_marked_failed = false;
        let (mut has_date, mut connection) = (false, ConnectionOptions::default());
        for Header { name, value } in lines {
            match Field::of(name.as_bytes()) {
                // Some services send the same length twice.
                Field::ContentLength => {
                    if value.is_empty() {
                        return Err(BadResponse);
                    }
                    for value in elements(value) {
                        if length.replace(value).is_some_and(|length| length != value) {
                            return Err(BadResponse);
                        }
                    }
                }
                Field::TransferEncoding if coding.is_some() => return Err(BadResponse),
                // It was removed from the standard, and means none.
                Field::TransferEncoding if value.eq_ignore_ascii_case(b"identity") => {}
                Field::TransferEncoding => coding = Some(*value),
                Field::Upgrade => forwards_upgrade = matches!(status, SWITCHING_PROTOCOLS | UPGRADE_REQUIRED),
                Field::KeepAlive => keep_alive = keep_alive_timeout(value).or(keep_alive),
                Field::Date => has_date = true,
                Field::Connection => {
                    let all_fit = elements(value).all(|option| connection.add(option));
                    all_fit.then_some(()).ok_or(BadResponse)?;
                }
                _ if name.eq_ignore_ascii_case(OUTCOME_HEADER) => {
                    is_marked_failed |= outcome::is_marked_failed(value);
                }
                _ => has_url |= is_url_field(name.as_bytes()),
            }
        }
        if status == SWITCHING_PROTOCOLS && !forwards_upgrade {
            return Err(BadResponse);
        }
        let known_length = length.map(|length| content_length(length).ok_or(BadResponse)).transpose()?;
        // The client could not decode any other coding without the header that names it.
        if coding.is_some_and(|coding| !coding.eq_ignore_ascii_case(b"chunked")) {
            return Err(BadResponse);
        }
        let framing = framing(status, rules, coding, known_length);
        let is_unknown = !matches!(framing, Framing::Length(_));
        let encoding = if is_unknown && !rules.is_http_1_0 {
            Encoding::Chunked { sends_trailers: rules.accepts_trailers }
        } else {
            Encoding::Plain
        };
        let is_kept = framing != Framing::UntilClose
            && !connection.closes
            && (!is_http_1_0 || (connection.keeps_alive && coding.is_none()));
        // Some services send the body in response to HEAD, too. It would be read as the response to the next request.
        let may_have_hidden_body =
            rules.is_head && (coding.is_some() || known_length.is_some_and(|length| length > 0));
        let ends_at_close = is_unknown && rules.is_http_1_0;
        // The next step of a login needs both connections.
        let continues_login = rules.is_private && is_kept && status == UNAUTHORIZED;
        let wants_rest = (status < ERRORS_FROM || continues_login) && !ends_at_close;
        Ok(Self {
            length: length
                .filter(|_| coding.is_none() && !matches!(status, SWITCHING_PROTOCOLS | NO_CONTENT)),
            forwards_upgrade,
            framing,
            encoding,
            keep_alive,
            has_date,
            has_url,
            is_marked_failed,
            // While the node reads the rest of a request, the next one would have to wait.
            node_keeps_connection: is_kept
                && (rules.is_private || !(may_have_hidden_body || rules.is_sending)),
            connection,
            client_keeps_connection: rules.keeps_connection
                && !ends_at_close
                && (!rules.is_sending || (wants_rest && is_kept)),
            wants_rest,
        })
    }

    fn into_head(self, status: u16) -> ResponseHead {
        ResponseHead {
            status,
            body: Body::new(self.framing, self.encoding),
            node_keeps_connection: self.node_keeps_connection,
            keep_alive: self.keep_alive,
            client_keeps_connection: self.client_keeps_connection,
            wants_rest: self.wants_rest,
            has_url: self.has_url,
            is_marked_failed: self.is_marked_failed,
        }
    }
}

fn framing(status: u16, rules: ResponseRules, coding: Option<&[u8]>, length: Option<u64>) -> Framing {
    let has_no_body = rules.is_head || matches!(status, SWITCHING_PROTOCOLS | NO_CONTENT | NOT_MODIFIED);
    match (coding, length) {
        _ if has_no_body => Framing::Length(0),
        (Some(_), _) => Framing::Chunked,
        (None, Some(length)) => Framing::Length(length),
        (None, None) => Framing::UntilClose,
    }
}

/// Reads a value such as `timeout=5, max=100`.
fn keep_alive_timeout(value: &[u8]) -> Option<Duration> {
    elements(value).find_map(|parameter| {
        let (name, seconds) = str::from_utf8(parameter).ok()?.split_once('=')?;
        let seconds = seconds.trim_ascii().trim_matches('"').parse().ok()?;
        name.trim_ascii().eq_ignore_ascii_case("timeout").then(|| Duration::from_secs(seconds))
    })
}

fn write_head(
    out: &mut Vec<u8>,
    status: u16,
    reason: &str,
    lines: &[Header<'_>],
    facts: &Facts<'_>,
    rules: ResponseRules,
) {
    push_status(out, status, reason, rules);
    for Header { name, value } in lines {
        let field = Field::of(name.as_bytes());
        let is_for_gateway = field.is_hop_by_hop() || name.eq_ignore_ascii_case(OUTCOME_HEADER);
        if field != Field::ContentLength && !is_for_gateway && !facts.connection.names(name) {
            push_line(out, name.as_bytes(), value);
        } else if field == Field::Upgrade && facts.forwards_upgrade {
            push_line(out, b"upgrade", value);
        }
    }
    if let Some(length) = facts.length {
        push_line(out, b"content-length", length);
    }
    if facts.encoding != Encoding::Plain {
        out.extend_from_slice(b"transfer-encoding: chunked\r\n");
    }
    if !facts.has_date {
        push_line(out, b"date", http_date().as_bytes());
    }
    if facts.forwards_upgrade {
        out.extend_from_slice(b"connection: upgrade");
        if status != SWITCHING_PROTOCOLS
            && let Some(option) = connection_option(facts.client_keeps_connection, rules)
        {
            out.extend_from_slice(b", ");
            out.extend_from_slice(option);
        }
        out.extend_from_slice(b"\r\n");
    } else {
        push_connection(out, facts.client_keeps_connection, rules);
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends the status line.
pub(super) fn push_status(out: &mut Vec<u8>, status: u16, reason: &str, rules: ResponseRules) {
    let digit = |number: u16| b'0' + u8::try_from(number % 10).unwrap_or_default();
    out.extend_from_slice(if rules.is_http_1_0 { b"HTTP/1.0 " } else { b"HTTP/1.1 " });
    out.extend_from_slice(&[digit(status / 100), digit(status / 10), digit(status), b' ']);
    out.extend_from_slice(reason.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Appends the `Connection` header that this client needs, if any.
pub(super) fn push_connection(out: &mut Vec<u8>, keeps_connection: bool, rules: ResponseRules) {
    if let Some(option) = connection_option(keeps_connection, rules) {
        push_line(out, b"connection", option);
    }
}

fn connection_option(keeps_connection: bool, rules: ResponseRules) -> Option<&'static [u8]> {
    if keeps_connection { rules.is_http_1_0.then_some(b"keep-alive") } else { Some(b"close") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: ResponseRules = ResponseRules {
        is_head: false,
        is_http_1_0: false,
        accepts_trailers: false,
        keeps_connection: true,
        is_sending: false,
        is_private: false,
    };

    /// Reads a response. Returns its head with the lines for the client, without `Date`.
    fn read(text: &str, rules: ResponseRules) -> Result<(ResponseHead, Vec<String>), BadResponse> {
        let mut out = Vec::new();
        let (used, head) =
            read_response(text.as_bytes(), &UpstreamConfig::default(), rules, false, &mut out)?;
        assert_eq!(used, text.len());
        let lines = str::from_utf8(&out).unwrap().trim_end().split("\r\n").map(str::to_owned);
        Ok((head.unwrap(), lines.filter(|line| !line.starts_with("date: ")).collect()))
    }

    #[test]
    fn headers_of_the_node_connection_are_not_forwarded() {
        let text = "HTTP/1.1 404 Gone Fishing\r\nConnection: x-a\r\nX-A: 1\r\nKeep-Alive: timeout=5, max=9\r\n\
                    Content-Length: 3\r\nContent-Length: 3, 3\r\nProxy-Authenticate: Basic\r\nX-Real-IP: 2\r\n\r\n";
        let (head, lines) = read(text, RULES).unwrap();
        assert_eq!(lines, ["HTTP/1.1 404 Gone Fishing", "X-Real-IP: 2", "content-length: 3"]);
        assert_eq!((head.status, head.keep_alive), (404, Some(Duration::from_secs(5))));
        assert!(head.node_keeps_connection && head.client_keeps_connection && !head.body.is_complete());
    }

    #[test]
    fn a_body_of_unknown_length_is_framed_for_the_client() {
        let old = ResponseRules { is_http_1_0: true, ..RULES };
        for coding in ["", "Transfer-Encoding: chunked\r\nContent-Length: 9\r\n"] {
            let text = format!("HTTP/1.1 200 OK\r\n{coding}\r\n");
            let (head, lines) = read(&text, RULES).unwrap();
            assert_eq!(lines, ["HTTP/1.1 200 OK", "transfer-encoding: chunked"]);
            assert_eq!(
                (head.node_keeps_connection, head.client_keeps_connection),
                (!coding.is_empty(), true)
            );
            let (head, lines) = read(&text, old).unwrap();
            assert_eq!(lines, ["HTTP/1.0 200 OK", "connection: close"]);
            assert!(!head.client_keeps_connection);
        }
        let (_, lines) = read("HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n", old).unwrap();
        assert_eq!(lines, ["HTTP/1.0 200 OK", "content-length: 0", "connection: keep-alive"]);
    }

    #[test]
    fn a_node_may_send_a_body_in_response_to_head() {
        let rules = ResponseRules { is_head: true, ..RULES };
        for (line, is_kept) in
            [("Content-Length: 0", true), ("Content-Length: 2", false), ("Transfer-Encoding: chunked", false)]
        {
            let (head, _) = read(&format!("HTTP/1.1 200 OK\r\n{line}\r\n\r\n"), rules).unwrap();
            assert!(head.body.is_complete() && head.client_keeps_connection);
            assert_eq!(head.node_keeps_connection, is_kept, "{line}");
        }
    }

    #[test]
    fn the_coding_identity_means_none() {
        let text = "HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: 2\r\n\r\n";
        assert_eq!(read(text, RULES).unwrap().1, ["HTTP/1.1 200 OK", "content-length: 2"]);
    }

    #[test]
    fn interim_responses_are_skipped() {
        let hint = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
        let final_one = "HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n";
        let (head, lines) = read(&format!("{hint}{hint}{final_one}"), RULES).unwrap();
        assert_eq!((head.status, lines), (204, vec!["HTTP/1.1 204 No Content".to_owned()]));
        let part = format!("{hint}HTTP/1.1 20");
        let read = read_response(part.as_bytes(), &UpstreamConfig::default(), RULES, false, &mut Vec::new());
        assert!(matches!(read, Ok((used, None)) if used == hint.len()));
    }

    #[test]
    fn ambiguous_responses_are_refused() {
        for text in [
            "220 mail.example ESMTP",
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 5",
            "HTTP/1.1 200 OK\r\nContent-Length: -1",
            "HTTP/1.1 200 OK\r\nContent-Length:",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c",
            "HTTP/1.1 099 Odd",
        ] {
            assert_eq!(read(&format!("{text}\r\n\r\n"), RULES).unwrap_err(), BadResponse, "{text}");
        }
    }

    #[test]
    fn the_keep_alive_hint_is_read_in_any_spelling() {
        for hint in ["max=9, Timeout=1", "timeout = \"1\"", "timeout=1\r\nKeep-Alive: max=9"] {
            let (head, _) = read(&format!("HTTP/1.1 200 OK\r\nKeep-Alive: {hint}\r\n\r\n"), RULES).unwrap();
            assert_eq!(head.keep_alive, Some(Duration::from_secs(1)), "{hint}");
        }
    }

    #[test]
    fn a_426_keeps_its_upgrade_header() {
        let rest = "Connection: Upgrade\r\nUpgrade: websocket\r\nUpgrade: x/2\r\nContent-Length: 0\r\n\r\n";
        for (rules, connection) in [
            (RULES, "connection: upgrade"),
            (ResponseRules { keeps_connection: false, ..RULES }, "connection: upgrade, close"),
            (ResponseRules { is_http_1_0: true, ..RULES }, "connection: upgrade, keep-alive"),
        ] {
            let (head, lines) = read(&format!("HTTP/1.1 426 Upgrade Required\r\n{rest}"), rules).unwrap();
            assert_eq!(lines[1..], ["upgrade: websocket", "upgrade: x/2", "content-length: 0", connection]);
            assert!(!head.is_upgrade());
        }

        let (_, lines) = read(&format!("HTTP/1.1 200 OK\r\n{rest}"), RULES).unwrap();
        assert_eq!(lines[1..], ["content-length: 0"]);
    }
}
