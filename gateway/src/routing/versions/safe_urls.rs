//! The URLs that a service is known to serve without changing anything, so that checks may replay them. Times are Unix seconds.
//!
//! Only a hash of a URL is kept until there is evidence for it: several clients have read it, or the service calls it a document
//! that caches may keep. An `ETag` alone is no evidence, because Express and Rails add one to every response.

use std::collections::VecDeque;
use std::time::{Duration, UNIX_EPOCH};

use kenger_judge::{Pattern, Word};
use kenger_types::HealthPath;
use serde::{Deserialize, Serialize};

use crate::head::{RequestHead, X_REAL_IP, values};
use crate::routing::nodes::client_response::{ClientResponse, Content};

const CLIENTS_MIN: usize = 3;
/// A scheduled job may have a new address in each run. So the same `User-Agent` is another client only within this time.
const CONCURRENT_SECONDS: u32 = 30;
const CANDIDATES_MAX: usize = 512;
/// A full group of URLs gives up one that has had no request for a day.
const URLS_MAX: usize = 64;
const SAME_DIRECTORY_MAX: usize = 24;
const SAME_PATTERN_MAX: usize = 3;
const FILES_MAX: usize = 8;
const STALE_SECONDS: u32 = 86_400;
const EXPIRY_SECONDS: u32 = 30 * STALE_SECONDS;
/// A later `Last-Modified` may be the time of the response.
const DOCUMENT_AGE_MIN: Duration = Duration::from_secs(5);
/// Of `Host`, `Accept` and `Origin`.
const HEADER_BYTES_MAX: usize = 260;
/// A number or a name may be a secret from these lengths on.
const SECRET_DIGITS_MIN: usize = 6;
const SECRET_BYTES_MIN: usize = 16;
/// Parts of the usual names of parameters with credentials, and usual names that only contain one.
const SECRET_PARAMETERS: [&str; 11] =
    ["token", "key", "secret", "pass", "pw", "sig", "auth", "code", "sess", "otp", "nonce"];
const PLAIN_PARAMETERS: [&str; 3] = ["keyword", "keywords", "author"];

/// The name under which clients reach a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) host: String,
    pub(crate) is_https: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SafeUrl {
    pub(crate) origin: Origin,
    /// As a node receives it.
    pub(crate) target: HealthPath,
    pub(crate) accept: String,
    /// The `Origin` of a call by another site.
    pub(crate) caller: Option<String>,
    /// An image or a download, which a release may remove together with the references to it.
    pub(crate) is_file: bool,
    seen_at: u32,
}

/// The hashes of a URL without enough evidence, and of its clients' addresses and user agents.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Candidate {
    url: u32,
    clients: Vec<[u16; 2]>,
    seen_at: u32,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SafeUrls {
    /// That of most successful requests, and its lead (Boyer-Moore majority vote).
    pub(crate) origin: Option<Origin>,
    votes: u8,
    urls: Vec<SafeUrl>,
    candidates: VecDeque<Candidate>,
}

/// The maximum number of URLs that meet a condition.
type Group<'a> = (usize, &'a dyn Fn(&SafeUrl) -> bool);

impl SafeUrls {
    pub(crate) fn iter(&self, now: u32) -> impl Iterator<Item = &SafeUrl> {
        self.urls.iter().filter(move |url| now.abs_diff(url.seen_at) < EXPIRY_SECONDS)
    }

    /// Forgets everything but the origin.
    pub(crate) fn clear(&mut self) {
        self.urls.clear();
        self.candidates.clear();
    }

    /// Continues with the knowledge of an earlier process.
    pub(crate) fn restore(&mut self, stored: Self) {
        std::mem::replace(self, stored).urls.into_iter().for_each(|url| self.admit(url));
    }

    /// Learns from a request and the head of its response.
    pub(crate) fn learn(&mut self, request: &RequestHead, status: u16, response: &[u8], now: u32) {
        let header = |name| {
            let value = request.values(name).next().filter(|value| value.len() <= HEADER_BYTES_MAX)?;
            str::from_utf8(value).ok()
        };
        let Some(host) = header("host").filter(|_| matches!(status, 200 | 304)) else { return };
        let origin = Origin { host: host.to_owned(), is_https: header("x-forwarded-proto") == Some("https") };
        self.vote(&origin);

        let (b"GET", target) = request.method_and_target() else { return };
        let Some(target) = str::from_utf8(target).ok().filter(|target| !may_have_secret(target)) else {
            return;
        };
        if let Some(known) =
            self.urls.iter_mut().find(|url| url.origin == origin && url.target.as_str() == target)
        {
            known.seen_at = now;
            return;
        }

        // Checks load the scripts and stylesheets that each version's own pages name.
        let media_type = String::from_utf8_lossy(values(response, "content-type").next().unwrap_or_default());
        if status != 200 || ["javascript", "css", "event-stream"].iter().any(|part| media_type.contains(part))
        {
            return;
        }

        let mut head = response.to_vec();
        let response = ClientResponse::read(&mut head);
        let is_safe = is_document(&response, now)
            || self.count_client(request, &[host, target].concat(), now) >= CLIENTS_MIN;
        if is_safe && let Ok(target) = target.parse() {
            let accept = header("accept").unwrap_or("*/*").to_owned();
            self.admit(SafeUrl {
                origin,
                target,
                accept,
                caller: header("origin").map(str::to_owned),
                is_file: response.content == Content::File,
                seen_at: now,
            });
        }
    }

    /// Ignores IP addresses, which the health checks of load balancers use.
    fn vote(&mut self, origin: &Origin) {
        if origin.host.starts_with('[') || !origin.host.contains(char::is_alphabetic) {
            return;
        }
        if self.votes == 0 {
            self.origin = Some(origin.clone());
        }
        self.votes =
            self.votes.saturating_add_signed(if self.origin.as_ref() == Some(origin) { 1 } else { -1 });
    }

    /// Returns the number of distinct clients of a URL.
    fn count_client(&mut self, request: &RequestHead, url: &str, now: u32) -> usize {
        let url = crc32c::crc32c(url.as_bytes());
        let client @ [address, agent] = [X_REAL_IP, "user-agent"]
            .map(|name| crc32c::crc32c(request.values(name).next().unwrap_or_default()) as u16);

        let position = self.candidates.iter().position(|candidate| candidate.url == url);
        let known = position.and_then(|position| self.candidates.remove(position));
        let is_concurrent = known.as_ref().is_some_and(|it| now.abs_diff(it.seen_at) <= CONCURRENT_SECONDS);
        let mut clients = known.map(|candidate| candidate.clients).unwrap_or_default();
        let is_new = clients.iter().all(|other| other[0] != address && (other[1] != agent || is_concurrent));
        if is_new && clients.len() < CLIENTS_MIN {
            clients.push(client);
        }

        let count = clients.len();
        self.candidates.push_front(Candidate { url, clients, seen_at: now });
        self.candidates.truncate(CANDIDATES_MAX);
        count
    }

    fn admit(&mut self, new: SafeUrl) {
        let pattern = |url: &SafeUrl| Pattern::new(b"GET", url.target.as_str().as_bytes());
        let own = pattern(&new);
        let groups: [Group<'_>; 5] = [
            (1, &|url| url.origin == new.origin && url.target == new.target),
            (SAME_PATTERN_MAX, &|url| pattern(url).as_str() == own.as_str()),
            (FILES_MAX, &|url| url.is_file && new.is_file),
            (SAME_DIRECTORY_MAX, &|url| pattern(url).parent() == own.parent()),
            (URLS_MAX, &|_| true),
        ];
        for (max, is_member) in groups {
            if self.urls.iter().filter(|url| is_member(url)).count() >= max {
                let is_stale =
                    |url: &SafeUrl| new.seen_at.abs_diff(url.seen_at) >= STALE_SECONDS && is_member(url);
                let Some(stale) = self.urls.iter().position(is_stale) else { return };
                self.urls.remove(stale);
            }
        }
        self.urls.push(new);
    }
}

/// Returns whether a response is the same for all clients, and caches may reuse it without a request (RFC 9111, section 4.2).
/// A handler that sends a file after its work has `max-age=0` in Express, and `no-cache` in Flask.
fn is_document(response: &ClientResponse<'_>, now: u32) -> bool {
    let header = |name| str::from_utf8(values(response.head, name).next()?).ok();
    let modified = header("last-modified").and_then(|date| httpdate::parse_http_date(date).ok());
    let is_old =
        modified.is_some_and(|time| time + DOCUMENT_AGE_MIN <= UNIX_EPOCH + Duration::from_secs(now.into()));
    let is_reusable = response.is_reusable || (is_old && header("cache-control").is_none());
    !response.is_personal() && is_reusable && (is_old || header("etag").is_some())
}

/// Errs on the side of a secret: the id of an object or a build looks the same.
pub(crate) fn may_have_secret(target: &str) -> bool {
    let is_secret = |(kind, word): (Word, &[u8])| match kind {
        Word::ShortHash | Word::Hash => true,
        Word::Number => word.len() >= SECRET_DIGITS_MIN,
        Word::Name | Word::CamelCase | Word::Version => word.len() >= SECRET_BYTES_MIN,
    };
    let names_secret = |name: &str| {
        !PLAIN_PARAMETERS.contains(&name) && SECRET_PARAMETERS.iter().any(|part| name.contains(part))
    };
    let mut pairs = target.split(['?', ';']).flat_map(|part| url::form_urlencoded::parse(part.as_bytes()));
    pairs.any(|(name, value)| {
        (!value.is_empty() && names_secret(&name.to_lowercase()))
            || value.contains('@')
            || Word::split(name.as_bytes()).chain(Word::split(value.as_bytes())).any(is_secret)
    })
}

#[cfg(test)]
mod tests;
