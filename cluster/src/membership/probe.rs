//! Asks a member for its data directory and its cluster.

use std::net::SocketAddr;
use std::time::Duration;

use kenger_types::MemberId;

use crate::config::StaticMember;
use crate::peer::{CallError, PeerAddress, Peers, ProbeAnswer, Purpose, Request, Response};

/// A member may take this long to answer. With a change of the membership, this is shorter than the timeout of
/// a request from another member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the member `id` at the address `peer`, and shows it this member's list.
///
/// # Errors
/// The member does not answer. The text names it.
pub(super) async fn probe(
    peers: &Peers,
    id: MemberId,
    peer: &str,
    list: &[StaticMember],
) -> Result<ProbeAnswer, String> {
    let address = PeerAddress { member: id, address: peer.to_owned(), incarnation: None };
    match peers.call(&address, Purpose::Probe, &Request::Probe(list.to_vec()), PROBE_TIMEOUT).await {
        Ok(Response::Probe(answer)) => Ok(answer),
        Ok(other) => Err(format!("member {id} at {peer} responds with {}", other.name())),
        // This reason names the member already.
        Err(CallError::NotSent(reason)) => Err(reason),
        Err(error) => Err(format!("member {id} at {peer}: {error}")),
    }
}

/// Asks a member where its API listens, given that it is reached at `peer`.
///
/// The question is a probe whose list has only that member, without an API address.
pub(super) async fn ask_bound_api(peers: &Peers, id: MemberId, peer: &str) -> Result<String, String> {
    let question = StaticMember { id, peer: peer.to_owned(), api: String::new() };
    let response = probe(peers, id, peer, &[question]).await?;
    let own = response.members.into_iter().find(|listed| listed.id == id);
    own.map(|own| own.api).ok_or_else(|| format!("member {id} is not in its own member list"))
}

/// Returns the response to [`ask_bound_api`], or `None` if `list` belongs to an ordinary probe.
pub(crate) fn fill_in_bound_api(list: &[StaticMember], bound: SocketAddr) -> Option<StaticMember> {
    let question = list.first().filter(|member| member.api.is_empty())?;
    let (host, _) = question.peer.rsplit_once(':')?;
    let api =
        if bound.ip().is_unspecified() { format!("{host}:{}", bound.port()) } else { bound.to_string() };
    Some(StaticMember { api, ..question.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_on_a_wildcard_address_is_reached_at_the_host_of_the_peer_address() {
        for (peer, bound, expected) in [
            ("new.example:5001", "0.0.0.0:6000", "new.example:6000"),
            ("[::1]:5001", "[::]:5000", "[::1]:5000"),
            ("127.0.0.2:5001", "127.0.0.3:5000", "127.0.0.3:5000"),
        ] {
            let question = StaticMember { id: MemberId(3), peer: peer.to_owned(), api: String::new() };
            assert_eq!(fill_in_bound_api(&[question], bound.parse().unwrap()).unwrap().api, expected);
        }
    }
}
