//! Session affinity: keeps a client on one version and one node. Gateways and workers share no state for this.
//!
//! A [`Session`] comes from the client's address or from a [`cookie`]. It has a place in every split, as a sticky user does. Within
//! the version at that place, it gets the node that its cookie names, or else one by [`rendezvous`] hashing.

mod cookie;
pub(in crate::routing) mod rendezvous;

use kenger_types::policy::Affinity;
use kenger_types::{ClusterId, NamespaceName, Share};
use sha2::{Digest, Sha256};

use self::cookie::{CookieName, NodeCookie};
use super::client_response::{ClientResponse, Content};
use super::endpoint::Endpoint;
use crate::head::{RequestHead, X_REAL_IP};

const PLACES: u16 = Share::ALL.get();

/// Identifies a node on all gateways. Its address cannot be guessed from it without the cluster id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeKey(u64);

/// The affinity of one namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionAffinity {
    source: Affinity,
    /// Derived from the cluster id and the namespace.
    secret: [u8; 32],
    cookie_name: CookieName,
}

impl SessionAffinity {
    pub(in crate::routing) fn new(
        source: Affinity,
        cluster_id: ClusterId,
        namespace: &NamespaceName,
    ) -> Self {
        let secret: [u8; 32] = Sha256::digest(format!("affinity:{cluster_id}:{namespace}")).into();
        Self { source, secret, cookie_name: CookieName::new(hash(&secret, b"")) }
    }

    /// Only replicas behind one name differ by their addresses. A single node may have another address for each gateway.
    pub(in crate::routing) fn key(&self, endpoint: &Endpoint, is_replica: bool) -> NodeKey {
        match endpoint.address.filter(|_| is_replica) {
            Some(address) => {
                NodeKey(hash(&self.secret, format!("{} {address}", endpoint.authority).as_bytes()))
            }
            None => NodeKey(hash(&self.secret, endpoint.authority.as_bytes())),
        }
    }

    /// Returns the session of a request, which may begin with it. `head` is the one for the node.
    pub(in crate::routing) fn session(&self, head: &RequestHead, random: &mut fastrand::Rng) -> Session {
        if self.source == Affinity::Address {
            let seed = hash(&self.secret, head.values(X_REAL_IP).next().unwrap_or_default());
            return Session { offset: to_place(seed), source: Source::Address(seed) };
        }

        let received = self.cookie_name.find(head);
        Session {
            offset: received.map_or_else(|| random.u16(..PLACES), |cookie| cookie.offset),
            source: Source::Cookie {
                name: self.cookie_name,
                node: received.map(|cookie| cookie.node),
                is_https: head.values("x-forwarded-proto").any(|scheme| scheme == b"https"),
                asks_for_page: head.values("accept").any(|types| types.starts_with(b"text/html")),
            },
        }
    }
}

/// What affinity keeps of a request until its response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Session {
    /// From 0 to 9999. Each split rotates it by its salt, so that not always the same sessions get the canary.
    offset: u16,
    source: Source,
}

#[derive(Debug, Clone, Copy)]
enum Source {
    /// The hash of the address.
    Address(u64),
    /// `node` is missing in the first request of a session.
    Cookie { name: CookieName, node: Option<NodeKey>, is_https: bool, asks_for_page: bool },
}

impl Session {
    /// Returns whether the session begins with this request. It gets version and node like any other request.
    pub(in crate::routing) fn is_new(&self) -> bool {
        matches!(self.source, Source::Cookie { node: None, .. })
    }

    /// Returns the place in a split with this salt.
    pub(in crate::routing) fn place(&self, salt: u64) -> u16 {
        (self.offset + rotation(salt)) % PLACES
    }

    /// Makes this the session's place from now on.
    pub(in crate::routing) fn set_place(&mut self, place: u16, salt: u64) {
        self.offset = (place + PLACES - rotation(salt)) % PLACES;
    }

    /// Returns the node that has served the session so far.
    pub(in crate::routing) fn node(&self) -> Option<NodeKey> {
        match self.source {
            Source::Address(_) => None,
            Source::Cookie { node, .. } => node,
        }
    }

    /// Returns the input of rendezvous hashing. Concurrent requests of a session that has lost its node all get the same new one.
    pub(in crate::routing) fn seed(&self) -> u64 {
        match self.source {
            Source::Address(seed) => seed,
            Source::Cookie { node, .. } => node.unwrap_or_default().0 ^ u64::from(self.offset),
        }
    }

    /// Sets the cookie in the complete response head for the client, if the session is new or has moved to this node.
    ///
    /// A page begins a session, even a prerendered one, and even if the browser has it from an earlier visit. Any other response that
    /// shared caches may store stays as it is, and so does any other 304, whose headers update a stored response (RFC 9111,
    /// section 3.2). The next other response sets the cookie.
    pub(crate) fn respond(&self, responder: NodeKey, status: u16, head: &mut Vec<u8>) {
        let Source::Cookie { name, node, is_https, asks_for_page } = self.source else { return };
        if node == Some(responder) || (status == 304 && !asks_for_page) {
            return;
        }

        head.truncate(head.len().saturating_sub(b"\r\n".len()));
        let mut response = ClientResponse::read(head);
        let is_page = status == 304 || response.content == Content::Html;
        if is_page || response.is_personal() || !response.is_cacheable() {
            response.make_private();
            name.write(NodeCookie { offset: self.offset, node: responder }, is_https, head);
        }
        head.extend_from_slice(b"\r\n");
    }
}

fn hash(secret: &[u8; 32], text: &[u8]) -> u64 {
    let digest = Sha256::new().chain_update(secret).chain_update(text).finalize();
    digest.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

fn rotation(salt: u64) -> u16 {
    to_place(rendezvous::mix(salt))
}

fn to_place(hash: u64) -> u16 {
    u16::try_from(hash % u64::from(PLACES)).unwrap_or_default()
}
