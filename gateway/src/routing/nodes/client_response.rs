//! Reads the content type of a response, and restricts its caching.
//!
//! `Set-Cookie` does not keep a shared cache from storing a response (RFC 9111, section 7.3). `private` does (section 5.2.2),
//! unless a header that is targeted at the cache takes precedence (RFC 9213).

use crate::head::{fields, push_line, remove_fields, values};

/// Headers that some caches prefer to `Cache-Control`, besides those that end in `-Cache-Control`.
const OVERRIDES: [&str; 4] = ["surrogate-control", "x-accel-expires", "edge-control", "expires"];
/// The directives of `Cache-Control` that tell a browser how long to keep a response.
const FOR_BROWSERS: [&str; 5] = ["max-age=", "immutable", "no-cache", "must-revalidate", "stale-"];

/// The class of a response's media type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::routing) enum Content {
    Html,
    /// Plain text, or no `Content-Type`.
    #[default]
    Text,
    /// An asset or a download.
    File,
    Data,
}

impl Content {
    pub(in crate::routing) fn of(media_type: &[u8]) -> Self {
        let is_any = |prefixes: &[&str]| prefixes.iter().any(|prefix| starts_with(media_type, prefix));
        if is_any(&["text/html", "application/xhtml"]) {
            Self::Html
        } else if is_any(&["text/plain"]) {
            Self::Text
        } else if is_any(&[
            "image/",
            "font/",
            "audio/",
            "video/",
            "text/css",
            "text/javascript",
            "application/javascript",
            "application/pdf",
        ]) {
            Self::File
        } else {
            Self::Data
        }
    }
}

/// The head of a response for a client, without the empty line at its end.
pub(in crate::routing) struct ClientResponse<'a> {
    pub(in crate::routing) head: &'a mut Vec<u8>,
    pub(in crate::routing) content: Content,
    has_cache_headers: bool,
    /// The application lets caches reuse the response.
    is_reusable: bool,
    has_no_store: bool,
    has_no_transform: bool,
    has_private: bool,
    /// `no-cache`, `s-maxage=0`, or `private` for some headers.
    is_restricted: bool,
    pub(in crate::routing) sets_cookie: bool,
    /// A surrogate must process Edge Side Includes in the body.
    has_includes: bool,
}

impl<'a> ClientResponse<'a> {
    pub(in crate::routing) fn read(head: &'a mut Vec<u8>) -> Self {
        let lines = std::mem::take(head);
        let mut response = Self {
            head,
            content: Content::default(),
            has_cache_headers: false,
            is_reusable: false,
            has_no_store: false,
            has_no_transform: false,
            has_private: false,
            is_restricted: false,
            sets_cookie: false,
            has_includes: false,
        };
        fields(&lines).for_each(|(name, value)| response.read_field(name, value));
        *response.head = lines;
        response
    }

    fn read_field(&mut self, name: &[u8], value: &[u8]) {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        if is("content-type") && self.content != Content::File {
            self.content = Content::of(value);
        } else if is("content-disposition") && starts_with(value, "attachment") {
            self.content = Content::File;
        } else if is("set-cookie") {
            self.sets_cookie = true;
        } else if is_cache_header(name) {
            self.has_cache_headers = true;
            self.is_reusable |= is("x-accel-expires") && value != b"0";
            for directive in value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                let has_lifetime = starts_with(directive, "max-age=") || starts_with(directive, "s-maxage=");
                self.is_reusable |= has_lifetime && !directive.ends_with(b"=0");
                self.has_no_store |= directive.eq_ignore_ascii_case(b"no-store");
                self.has_private |= directive.eq_ignore_ascii_case(b"private");
                self.is_restricted |=
                    ["no-cache", "s-maxage=0", "private="].iter().any(|start| starts_with(directive, start));
                self.has_no_transform |= directive.eq_ignore_ascii_case(b"no-transform");
                self.has_includes |= starts_with(directive, "content=\"ESI/");
            }
        }
    }

    /// Returns whether caches would lose something by [`ClientResponse::make_private`].
    pub(in crate::routing) fn is_cacheable(&self) -> bool {
        self.content == Content::File || (self.is_reusable && !self.has_no_store)
    }

    /// Returns whether the application means the response for one client.
    pub(in crate::routing) fn is_personal(&self) -> bool {
        self.has_no_store || self.has_private || self.sets_cookie
    }

    /// Keeps shared caches from storing the response, and browsers from reusing it without a request.
    pub(in crate::routing) fn make_private(&mut self) {
        self.replace_caching(b"private, no-cache", b"no-store");
    }

    /// Lets shared caches keep the response for one second if the application lets them keep it. They still absorb a rush, but neither
    /// hide the canary nor prolong it.
    pub(in crate::routing) fn shorten_lifetime(&mut self) {
        if self.is_reusable && !self.is_restricted && !self.is_personal() {
            self.replace_caching(b"max-age=0, s-maxage=1", b"max-age=1");
        } else {
            self.make_private();
        }
    }

    fn replace_caching(&mut self, directives: &[u8], for_surrogates: &[u8]) {
        if self.has_cache_headers {
            remove_fields(self.head, is_cache_header);
        }

        self.head.extend_from_slice(b"cache-control: ");
        self.head.extend_from_slice(directives);
        if self.has_no_store {
            self.head.extend_from_slice(b", no-store");
        }
        if self.has_no_transform {
            self.head.extend_from_slice(b", no-transform");
        }
        self.head.extend_from_slice(b"\r\n");
        if self.has_includes {
            push_line(self.head, b"surrogate-control", &[for_surrogates, b", content=\"ESI/1.0\""].concat());
        }
    }
}

/// Keeps shared caches from storing a response, whose head lacks the empty line. Browsers keep it as the application says.
pub(crate) fn forbid_shared_caching(head: &mut Vec<u8>) {
    let sent = values(head, "cache-control")
        .flat_map(|value| value.split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii);
    let kept = sent.filter(|directive| {
        FOR_BROWSERS.iter().any(|start| starts_with(directive, start)) && !directive.contains(&b'"')
    });
    let mut directives: Vec<_> = [&b"private"[..]].into_iter().chain(kept).collect();

    // `Expires` is removed, and a browser would then guess a lifetime (RFC 9111, section 4.2.2).
    let has_lifetime = directives.iter().any(|directive| starts_with(directive, "max-age="));
    if !has_lifetime && values(head, "expires").next().is_some() {
        directives.push(b"max-age=0");
    }

    let directives = directives.join(&b", "[..]);
    ClientResponse::read(head).replace_caching(&directives, b"no-store");
}

fn is_cache_header(name: &[u8]) -> bool {
    const SUFFIX: &[u8] = b"cache-control";
    name[name.len().saturating_sub(SUFFIX.len())..].eq_ignore_ascii_case(SUFFIX)
        || OVERRIDES.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

fn starts_with(text: &[u8], prefix: &str) -> bool {
    text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
}
