//! Keeps what only one visitor knows out of reports, which reach logs, chats and every `read` token.
//!
//! A segment of a path is *public* if it has only [common words](super::words), if several visitors have requested it, or if an operator
//! or a public page has named it. Any other is reported as a placeholder such as `{3fa9}`. So each path is still judged separately.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::Ipv6Addr;

use kenger_judge::Pattern;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::secrets::credential;
use super::visit::Visit;
use super::words;
use crate::head::X_REAL_IP;

const VISITORS_MIN: usize = 3;
/// One person gets other addresses and sessions over time, so a visit counts only for this long.
const ANONYMOUS_SECONDS: u32 = 86_400;
const LOGGED_IN_SECONDS: u32 = 3_600;
/// Beyond these, the least recently requested are forgotten.
const PUBLIC_MAX: usize = 1_024;
const CANDIDATES_MAX: usize = 512;

/// The hashes of a client's network and credential.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Visitor {
    network: u16,
    credential: Option<u16>,
    expires_at: u32,
}

/// Has only the hashes of paths.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PublicNames {
    /// Never leaves the gateway, so that nobody can test a guess against a placeholder.
    salt: u64,
    public: VecDeque<u64>,
    candidates: VecDeque<(u64, Vec<Visitor>)>,
}

impl Default for PublicNames {
    fn default() -> Self {
        Self { salt: RandomState::new().hash_one(()), public: VecDeque::new(), candidates: VecDeque::new() }
    }
}

impl PublicNames {
    pub(crate) fn learn(&mut self, visit: &Visit<'_>) {
        if visit.status == 404 {
            return;
        }
        // The path of a gRPC call is the name of a method.
        if visit.header("content-type").is_some_and(|media_type| media_type.starts_with("application/grpc")) {
            return self.publish(visit.target);
        }

        let visitor = self.visitor(visit);
        for (prefix, segment) in segments(&pattern_path(visit.target)) {
            if !words::are_all_common(segment) {
                self.count(prefix, visitor, visit.at);
            }
            if words::may_precede_secret(segment) {
                return;
            }
        }
    }

    /// Counts a visitor of a whole URL, with its ids and query. Returns whether that has become public.
    pub(super) fn learn_url(&mut self, visit: &Visit<'_>) -> bool {
        self.count(visit.target, self.visitor(visit), visit.at);
        self.public.contains(&self.hash(visit.target))
    }

    /// Records that a URL is no visitor's secret.
    pub(crate) fn publish(&mut self, target: &str) {
        for (prefix, _) in segments(&pattern_path(target)) {
            self.insert(self.hash(prefix));
        }
    }

    /// Returns a pattern such as `GET /orders/*` with only its public segments. A path keeps the name under which it was `accepted`.
    pub(crate) fn conceal(&self, pattern: &str, accepted: &BTreeSet<String>) -> String {
        let start = pattern.find('/').filter(|_| !accepted.contains(pattern));
        let (method, path) = pattern.split_at(start.unwrap_or(pattern.len()));

        let mut name = method.to_owned();
        let mut earlier =
            Vec::from_iter(accepted.iter().filter_map(|name| Some((name, name.strip_prefix(method)?))));
        for (prefix, segment) in segments(path) {
            let hash = self.hash(prefix);
            let extension =
                segment.rfind('.').map(|dot| &segment[dot..]).filter(|end| words::are_all_common(end));
            let hidden = format!("/{{{:04x}}}{}", hash as u16, extension.unwrap_or_default());
            name +=
                if words::are_all_common(segment) || self.public.contains(&hash) { segment } else { &hidden };

            earlier.retain_mut(|(_, rest)| {
                rest.strip_prefix(segment).or(rest.strip_prefix(&hidden)).map(|next| *rest = next).is_some()
            });
        }
        earlier.into_iter().find(|(_, rest)| rest.is_empty()).map_or(name, |(name, _)| name.clone())
    }

    fn visitor(&self, visit: &Visit<'_>) -> Visitor {
        let address = visit.header(X_REAL_IP).unwrap_or_default();
        // A device changes the second half of its address (RFC 8981).
        let network =
            address.parse().map_or_else(|_| self.hash(address), |ip: Ipv6Addr| self.hash(&ip.octets()[..8]));
        let credential = credential(visit.request).map(|credential| self.hash(credential) as u16);
        let lifetime = if credential.is_some() { LOGGED_IN_SECONDS } else { ANONYMOUS_SECONDS };
        Visitor { network: network as u16, credential, expires_at: visit.at.saturating_add(lifetime) }
    }

    fn count(&mut self, name: &str, visitor: Visitor, now: u32) {
        let hash = self.hash(name);
        let position = self.candidates.iter().position(|(known, _)| *known == hash);
        let (_, mut visitors) =
            position.and_then(|position| self.candidates.remove(position)).unwrap_or_default();
        visitors.retain(|other| {
            let is_same = other.network == visitor.network
                || (other.credential.is_some() && other.credential == visitor.credential);
            !is_same && now < other.expires_at
        });
        visitors.push(visitor);

        if visitors.len() >= VISITORS_MIN || self.public.contains(&hash) {
            self.insert(hash);
        } else {
            self.candidates.push_front((hash, visitors));
            self.candidates.truncate(CANDIDATES_MAX);
        }
    }

    fn insert(&mut self, hash: u64) {
        self.public.retain(|known| *known != hash);
        self.public.push_front(hash);
        self.public.truncate(PUBLIC_MAX);
    }

    fn hash(&self, text: impl AsRef<[u8]>) -> u64 {
        let digest = Sha256::new().chain_update(self.salt.to_le_bytes()).chain_update(text).finalize();
        u64::from_le_bytes(std::array::from_fn(|index| digest[index]))
    }
}

/// Returns the pattern of a URL without a method.
pub(crate) fn pattern_path(target: &str) -> String {
    Pattern::new(b"GET", target.as_bytes()).as_str().trim_start_matches("GET ").to_owned()
}

/// Returns each segment with its leading slash, after the path up to its end.
fn segments(path: &str) -> impl Iterator<Item = (&str, &str)> {
    path.split('/').skip(1).scan(0, move |end, segment| {
        let start = std::mem::replace(end, *end + 1 + segment.len());
        Some((&path[..*end], &path[start..*end]))
    })
}

#[cfg(test)]
mod tests;
