//! Addresses of members.

use kenger_cluster::config::StaticMember;
use kenger_sdk::Endpoint;
use kenger_types::{Host, MemberId, Port, parse};
use serde::Deserialize;

/// Checks `HOST:PORT` to listen on. Port 0 takes any free port, for tests.
pub(super) fn listen(text: &str) -> Result<String, String> {
    match split(text)? {
        (_, "0") => Ok(text.to_owned()),
        (_, port) => with_port(text, port),
    }
}

/// Returns true for an address that means all addresses of the machine. Nothing can be reached by it.
pub(super) fn is_wildcard(text: &str) -> bool {
    split(text).is_ok_and(|(host, _)| host.address().is_some_and(|ip| ip.is_unspecified()))
}

/// Returns the same port at another host.
pub(super) fn at_host(listen: &str, host: &Host) -> String {
    let port = listen.rsplit_once(':').map_or("", |(_, port)| port);
    if host.as_str().contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn reachable(text: &str) -> Result<String, String> {
    let (host, port) = split(text)?;
    if is_wildcard(text) {
        return Err(format!("{text:?}: other machines cannot reach {host}"));
    }
    with_port(text, port)
}

/// Also accepts the URL that clients use.
fn reachable_api(text: &str) -> Result<String, String> {
    if !text.contains("://") {
        return reachable(text);
    }
    let endpoint: Endpoint = text.parse()?;
    if endpoint.is_proxy() {
        return Err(format!(
            "{text:?}: a member's own address has no path; give the proxy's URL to the clients"
        ));
    }
    reachable(endpoint.authority())
}

/// Validates the port of an address. The host keeps its spelling, which the stored membership has.
fn with_port(text: &str, port: &str) -> Result<String, String> {
    let host_and_colon = parse::trim(text).strip_suffix(port).unwrap_or_default();
    let port: Port = port.parse().map_err(|error| format!("{text:?}: {error}"))?;
    Ok(format!("{host_and_colon}{port}"))
}

fn split(text: &str) -> Result<(Host, &str), String> {
    parse::split_host_port(text).map_err(|error| format!("{text:?} is not HOST:PORT: {error}"))
}

/// A member in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MemberTable {
    id: i64,
    peer: String,
    api: String,
}

impl MemberTable {
    pub(super) fn text(self) -> String {
        let Self { id, peer, api } = self;
        format!("{id}={peer}@{api}")
    }
}

/// Parses `ID=PEER@API`.
pub(super) fn member(text: &str) -> Result<StaticMember, String> {
    let wrong = || format!("{text:?} is not ID=PEER@API, such as 1=192.0.2.1:5001@192.0.2.1:5000");
    let (id, addresses) = text.split_once('=').ok_or_else(wrong)?;
    let (peer, api) = addresses.split_once('@').ok_or_else(wrong)?;
    Ok(StaticMember {
        id: member_id(id).map_err(|error| format!("{text:?}: {error}"))?,
        peer: reachable(peer).map_err(|error| format!("{text:?}: peer {error}"))?,
        api: reachable_api(api).map_err(|error| format!("{text:?}: api {error}"))?,
    })
}

pub(super) fn member_id(text: &str) -> Result<MemberId, String> {
    match parse::integer(text) {
        Some(id) if id >= MemberId(1) => Ok(id),
        _ => Err(format!("{text:?} is not a whole number from 1")),
    }
}

/// Checks that a cluster has 1, 3 or 5 members, and each id and address belongs to one of them.
pub(super) fn check_members(members: &[StaticMember]) -> Result<(), String> {
    for (index, member) in members.iter().enumerate() {
        if member.peer == member.api {
            return Err(format!(
                "member {} has the same address for peers and API: {}",
                member.id, member.api
            ));
        }
        for other in &members[..index] {
            if other.id == member.id {
                return Err(format!("two members have the id {}", member.id));
            }
            if let Some(address) = [&member.peer, &member.api]
                .into_iter()
                .find(|address| [&other.peer, &other.api].contains(address))
            {
                return Err(format!(
                    "the members {} and {} both have the address {address}",
                    other.id, member.id
                ));
            }
        }
    }
    match members.len() {
        1 | 3 | 5 => Ok(()),
        count => Err(format!(
            "a cluster has 1, 3 or 5 members, not {count}: with an even number it survives no more failures than \
             with one member less. To add a member to a running cluster, list it and two of the others, or use `join`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listen_address_is_a_host_and_a_port() {
        for good in
            ["127.0.0.1:5000", "0.0.0.0:0", "localhost:65535", "[::1]:80", "[::]:5000", "kenger-1:5000"]
        {
            assert_eq!(listen(good).as_deref(), Ok(good));
        }
        for bad in
            ["", "5000", ":5000", "a:", "a:b", "a:70000", "a:-1", "::1:80", "[::1]", "[a]:80", "a b:80"]
        {
            assert!(listen(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_cluster_has_an_odd_number_of_different_members() {
        let check = |text: &str| {
            let members = text.split(',').map(member).collect::<Result<Vec<_>, _>>()?;
            check_members(&members)
        };
        assert_eq!(check("1=a:1@a:2,2=b:1@b:2,3=[::1]:1@[::1]:2"), Ok(()));
        for (bad, message) in [
            ("", "is not ID="),
            ("1=a:1", "is not ID="),
            ("0=a:1@a:2", "from 1"),
            ("x=a:1@a:2", "from 1"),
            ("1=a:1@a:2,2=b:1@b:2", "1, 3 or 5"),
            ("1=a:1@a:2,1=b:1@b:2,3=c:1@c:2", "two members have the id 1"),
            ("1=a:1@a:2,2=b:1@a:2,3=c:1@c:2", "1 and 2 both have the address a:2"),
            ("1=a:1@a:1", "same address for peers and API"),
            ("1=a:0@a:2", "a port"),
            ("1=0.0.0.0:1@a:2", "cannot reach 0.0.0.0"),
        ] {
            let error = check(bad).unwrap_err();
            assert!(error.contains(message), "{bad:?}: {error}");
        }
    }
}
