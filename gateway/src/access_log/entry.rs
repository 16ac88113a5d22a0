//! One line of the access log, as JSON or in the combined format. No text of a client can end a field or a line.

use std::io::Write;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use http::Version;
use kenger_types::Timestamp;

use crate::config::{AccessLogConfig, AccessLogFormat};
use crate::head::{RequestHead, fields, push_address};

/// Longer text is truncated.
const TEXT_BYTES_MAX: usize = 2 << 10;
/// nginx's status for a client that has left before the response.
const CLIENT_CLOSED: u16 = 499;

/// A request or a TCP connection. Empty text is absent.
pub(crate) struct Entry<'a> {
    pub(crate) client: IpAddr,
    /// `http`, `https` or `tcp`.
    pub(crate) scheme: &'static str,
    /// The head as it was received. `None` if there is no readable one.
    pub(crate) request: Option<(&'a RequestHead, Version)>,
    pub(crate) host: &'a [u8],
    pub(crate) status: Option<u16>,
    pub(crate) grpc_status: Option<u8>,
    /// The code of a gateway error.
    pub(crate) error: &'a str,
    pub(crate) duration: Duration,
    pub(crate) request_bytes: u64,
    pub(crate) response_bytes: u64,
    pub(crate) route: &'a str,
    pub(crate) namespace: &'a str,
    /// That of the last attempt.
    pub(crate) node: &'a str,
    pub(crate) version: &'a str,
    pub(crate) attempts: u8,
}

/// The parts of a request head that are logged.
#[derive(Default)]
struct Head<'a> {
    method: &'a [u8],
    path: &'a [u8],
    protocol: &'a [u8],
    referer: &'a [u8],
    user_agent: &'a [u8],
    request_id: &'a [u8],
}

pub(super) struct Formatter {
    format: AccessLogFormat,
    has_queries: bool,
    /// The last second in which a line was written, and its text.
    second: (u64, String),
}

impl<'a> Head<'a> {
    fn read(request: &'a RequestHead, version: Version, has_queries: bool) -> Self {
        let url = |url: &'a [u8]| match memchr::memchr(b'?', url) {
            Some(query) if !has_queries => &url[..query],
            _ => url,
        };
        let (method, target) = request.method_and_target();
        let protocol = match version {
            Version::HTTP_10 => b"HTTP/1.0",
            Version::HTTP_2 => b"HTTP/2.0",
            _ => b"HTTP/1.1",
        };

        let mut head = Self { method, path: url(target), protocol, ..Self::default() };
        for (name, value) in fields(request.as_bytes()) {
            if name.eq_ignore_ascii_case(b"referer") {
                head.referer = url(value);
            } else if name.eq_ignore_ascii_case(b"user-agent") {
                head.user_agent = value;
            } else if name.eq_ignore_ascii_case(b"x-request-id") {
                head.request_id = value;
            }
        }
        head
    }
}

impl Formatter {
    pub(super) fn new(config: &AccessLogConfig) -> Self {
        Self { format: config.format, has_queries: config.query, second: (u64::MAX, String::new()) }
    }

    /// Appends the line.
    pub(super) fn format(&mut self, entry: &Entry<'_>, now: Timestamp, out: &mut Vec<u8>) {
        let second = now.unix_ms() / 1_000;
        if self.second.0 != second {
            self.second = (second, self.second_text(second));
        }

        let head = entry
            .request
            .map(|(head, version)| Head::read(head, version, self.has_queries))
            .unwrap_or_default();
        let mut line = Line { out, format: self.format };
        match self.format {
            AccessLogFormat::Json => line.json(entry, &head, &self.second.1, now.unix_ms() % 1_000),
            AccessLogFormat::Combined => line.combined(entry, &head, &self.second.1),
        }
    }

    fn second_text(&self, second: u64) -> String {
        match self.format {
            AccessLogFormat::Json => Timestamp::from_unix_ms(second * 1_000).to_string().replace("000Z", ""),
            AccessLogFormat::Combined => {
                // From `Sun, 06 Nov 1994 08:49:37 GMT`, whose parts have fixed positions.
                let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
                format!("{}:{} +0000", date[5..16].replace(' ', "/"), &date[17..25])
            }
        }
    }
}

struct Line<'a> {
    out: &'a mut Vec<u8>,
    format: AccessLogFormat,
}

impl Line<'_> {
    fn json(&mut self, entry: &Entry<'_>, head: &Head<'_>, second: &str, ms: u64) {
        self.raw("{\"time\":\"").raw(second).thousandths(ms).raw("Z\",\"client\":\"");
        push_address(self.out, entry.client);
        self.raw("\"");

        self.text_field("method", head.method);
        self.text_field("path", head.path);
        self.text_field("protocol", head.protocol);
        self.key("status").number(entry.status.unwrap_or(CLIENT_CLOSED).into());
        self.key("response_bytes").number(entry.response_bytes);
        self.text_field("referer", head.referer);
        self.text_field("user_agent", head.user_agent);
        self.details(entry, head);
        self.raw("}\n");
    }

    /// Further fields follow as `key=value`, which parsers of this format ignore.
    fn combined(&mut self, entry: &Entry<'_>, head: &Head<'_>, second: &str) {
        push_address(self.out, entry.client);
        self.raw(" - - [").raw(second).raw("] \"");
        match entry.request {
            Some(_) => self.text(head.method).raw(" ").text(head.path).raw(" ").text(head.protocol),
            None => self.raw("-"),
        };

        self.raw("\" ")
            .number(entry.status.unwrap_or(CLIENT_CLOSED).into())
            .raw(" ")
            .number(entry.response_bytes);
        for value in [head.referer, head.user_agent] {
            self.raw(" \"").text(if value.is_empty() { b"-" } else { value }).raw("\"");
        }
        self.details(entry, head);
        self.raw("\n");
    }

    /// Appends the fields that the combined format lacks.
    fn details(&mut self, entry: &Entry<'_>, head: &Head<'_>) {
        self.text_field("scheme", entry.scheme.as_bytes());
        self.text_field("host", entry.host);
        self.text_field("route", entry.route.as_bytes());
        self.text_field("namespace", entry.namespace.as_bytes());
        self.text_field("node", entry.node.as_bytes());
        self.text_field("version", entry.version.as_bytes());
        self.key("attempts").number(entry.attempts.into());
        self.text_field("error", entry.error.as_bytes());
        if let Some(status) = entry.grpc_status {
            self.key("grpc_status").number(status.into());
        }

        let us = u64::try_from(entry.duration.as_micros()).unwrap_or(u64::MAX);
        self.key("duration_ms").number(us / 1_000).raw(".").thousandths(us % 1_000);
        self.key("request_bytes").number(entry.request_bytes);
        self.text_field("request_id", head.request_id);
    }

    #[inline]
    fn text_field(&mut self, key: &str, value: &[u8]) {
        if !value.is_empty() {
            self.key(key).raw("\"").text(value).raw("\"");
        }
    }

    #[inline]
    fn key(&mut self, key: &str) -> &mut Self {
        match self.format {
            AccessLogFormat::Json => self.raw(",\"").raw(key).raw("\":"),
            AccessLogFormat::Combined => self.raw(" ").raw(key).raw("="),
        }
    }

    #[inline]
    fn raw(&mut self, text: &str) -> &mut Self {
        self.out.extend_from_slice(text.as_bytes());
        self
    }

    fn number(&mut self, number: u64) -> &mut Self {
        self.raw(itoa::Buffer::new().format(number))
    }

    /// Appends three digits.
    fn thousandths(&mut self, number: u64) -> &mut Self {
        self.raw(&itoa::Buffer::new().format(1_000 + number)[1..])
    }

    fn text(&mut self, text: &[u8]) -> &mut Self {
        let text = &text[..text.len().min(TEXT_BYTES_MAX)];
        // Without an early exit, the compiler checks many bytes per instruction.
        if text.iter().fold(true, |all, byte| all & is_plain(*byte)) {
            self.out.extend_from_slice(text);
        } else {
            self.escape(text);
        }
        self
    }

    /// The combined format has `\xHH` for each such byte, as in nginx. JSON has `\uHHHH` for characters, and the text `\xHH` for
    /// bytes that are not UTF-8. Writing to a `Vec` cannot fail.
    #[cold]
    fn escape(&mut self, text: &[u8]) {
        if self.format == AccessLogFormat::Combined {
            for &byte in text {
                let _ = if is_plain(byte) {
                    self.out.write_all(&[byte])
                } else {
                    write!(self.out, "\\x{byte:02X}")
                };
            }
            return;
        }

        for chunk in text.utf8_chunks() {
            for unit in chunk.valid().encode_utf16() {
                let _ = match u8::try_from(unit) {
                    Ok(byte) if is_plain(byte) => self.out.write_all(&[byte]),
                    _ => write!(self.out, "\\u{unit:04x}"),
                };
            }
            for byte in chunk.invalid() {
                let _ = write!(self.out, "\\\\x{byte:02X}");
            }
        }
    }
}

fn is_plain(byte: u8) -> bool {
    (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\')
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::AccessLogTarget;

    fn line(format: AccessLogFormat, query: bool, user_agent: &[u8]) -> String {
        let mut head = RequestHead::default();
        head.push(
            b"GET /cart?token=s HTTP/1.1\r\nReferer: https://shop.test/?token=s\r\nx-request-id: 7\r\n",
        );
        head.push_line(b"User-Agent", user_agent);
        let entry = Entry {
            client: [192, 0, 2, 7].into(),
            scheme: "https",
            request: Some((&head, Version::HTTP_2)),
            host: b"shop.test",
            status: Some(200),
            grpc_status: None,
            error: "",
            duration: Duration::from_micros(12_045),
            request_bytes: 0,
            response_bytes: 512,
            route: "shop.test/",
            namespace: "web",
            node: "127.0.0.1:8000",
            version: "v2",
            attempts: 1,
        };

        let mut out = Vec::new();
        let config = AccessLogConfig { target: AccessLogTarget::Stdout, format, query };
        Formatter::new(&config).format(&entry, Timestamp::from_unix_ms(784_111_777_009), &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_combined_line_begins_like_that_of_nginx() {
        assert_eq!(
            line(AccessLogFormat::Combined, false, b"a\" \\ \x1b\xff"),
            concat!(
                r#"192.0.2.7 - - [06/Nov/1994:08:49:37 +0000] "GET /cart HTTP/2.0" 200 512 "https://shop.test/" "a\x22 \x5C \x1B\xFF""#,
                r#" scheme="https" host="shop.test" route="shop.test/" namespace="web" node="127.0.0.1:8000" version="v2""#,
                " attempts=1 duration_ms=12.045 request_bytes=0 request_id=\"7\"\n"
            )
        );
    }

    #[test]
    fn a_json_line_has_all_fields_and_queries_on_request() {
        let parsed: Value = serde_json::from_str(&line(AccessLogFormat::Json, true, b"curl")).unwrap();
        let expected = json!({
            "time": "1994-11-06T08:49:37.009Z", "client": "192.0.2.7", "method": "GET", "path": "/cart?token=s",
            "protocol": "HTTP/2.0", "status": 200, "response_bytes": 512, "referer": "https://shop.test/?token=s",
            "user_agent": "curl", "scheme": "https", "host": "shop.test", "route": "shop.test/", "namespace": "web",
            "node": "127.0.0.1:8000", "version": "v2", "attempts": 1, "duration_ms": 12.045, "request_bytes": 0,
            "request_id": "7",
        });
        assert_eq!(parsed, expected);
    }

    #[test]
    fn any_text_stays_in_its_json_field() {
        let user_agent = |sent: &[u8]| {
            let line = line(AccessLogFormat::Json, false, sent);
            assert!(line.trim_end().bytes().all(|byte| matches!(byte, b' '..=b'~')), "{line}");
            serde_json::from_str::<Value>(&line).unwrap()["user_agent"].as_str().unwrap().to_owned()
        };

        let text = "\",\"status\":1\\ \t\u{1b}[31m 浏览器 \u{2028} 🦀";
        assert_eq!(user_agent(text.as_bytes()), text);
        assert_eq!(user_agent(b"a\xffb"), "a\\xFFb");
        assert_eq!(user_agent(&[b'x'; 10_000]).len(), TEXT_BYTES_MAX);
    }
}
