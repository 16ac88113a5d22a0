//! Asks the system for the addresses of a name. Each call blocks its thread.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::net::{IpAddr, ToSocketAddrs};

use kenger_types::Host;

use super::name_server::RecordType;

/// Maximum number of addresses of one name that are used.
const ADDRESSES_MAX: usize = 64;
/// A known address is gone if this many equal responses lack it.
const EQUAL_RESPONSES: usize = 4;
/// The same for responses that differ.
const QUERIES_MAX: usize = 16;

/// The result of a lookup: the addresses of the name, or `None` if the name server did not respond.
pub(super) type Lookup = Option<Vec<IpAddr>>;

/// Returns the sorted addresses of a name. Repeats the query while a `known` one is missing, because some name servers return another
/// subset each time.
pub(super) fn all_addresses(known: &[IpAddr], mut query: impl FnMut() -> Lookup) -> Lookup {
    let mut found = BTreeSet::from_iter(query()?);
    let first_count = found.len();
    for queries in 1..QUERIES_MAX {
        let is_steady = found.len() == first_count && queries >= EQUAL_RESPONSES;
        if is_steady || found.is_empty() || known.iter().all(|ip| found.contains(ip)) {
            break;
        }

        let Some(addresses) = query() else { break };
        found.extend(addresses);
    }
    Some(found.into_iter().take(ADDRESSES_MAX).collect())
}

/// Turns a result into a failure if it lacks all `known` addresses of a family, and the name server does not confirm that.
///
/// The C library reports a missing name if DNS fails and a later source such as `myhostname` does not know the name. It also
/// ignores a failed query for one family if the query for the other gets a response.
pub(super) fn verified(known: &[IpAddr], found: Vec<IpAddr>, denies: impl Fn(RecordType) -> bool) -> Lookup {
    if found.iter().any(|ip| !known.contains(ip)) {
        return Some(found);
    }

    let has = |ips: &[IpAddr], record| ips.iter().any(|ip| RecordType::of(*ip) == record);
    let is_expected = |record| has(known, record) || (known.is_empty() && record == RecordType::A);
    let is_missing = |record: &RecordType| is_expected(*record) && !has(&found, *record);
    [RecordType::A, RecordType::Aaaa].into_iter().filter(is_missing).all(denies).then_some(found)
}

/// Looks a name up with the C library (`/etc/hosts`, DNS), as other programs of this machine do.
pub(super) fn ask_system(host: &Host) -> Lookup {
    match (host.as_str(), 0).to_socket_addrs() {
        Ok(addresses) => Some(addresses.map(|address| address.ip()).collect()),
        // Only the text of the error distinguishes an unknown name from a name server that does not respond.
        Err(error) => {
            let is_server_down =
                error.raw_os_error().is_some() || error.to_string().ends_with(&*try_again_message());
            tracing::debug!(%host, %error, "a name was not resolved");
            if is_server_down { None } else { Some(Vec::new()) }
        }
    }
}

/// Returns the text of the C library's error `EAI_AGAIN`: the name server does not respond or fails.
fn try_again_message() -> String {
    // SAFETY: returns a static, terminated text for any number.
    let text = unsafe { CStr::from_ptr(nix::libc::gai_strerror(nix::libc::EAI_AGAIN)) };
    text.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the addresses, and the number of queries. The server repeats its responses in a cycle.
    fn looked_up(known: &[u8], responses: &[&[u8]]) -> (Vec<IpAddr>, usize) {
        let mut queries = 0;
        let found = all_addresses(&ips(known), || {
            queries += 1;
            Some(ips(responses[(queries - 1) % responses.len()]))
        });
        (found.unwrap(), queries)
    }

    fn ips(last_bytes: &[u8]) -> Vec<IpAddr> {
        last_bytes.iter().map(|last| [127, 0, 0, *last].into()).collect()
    }

    #[test]
    fn an_address_is_lost_only_if_further_queries_lack_it_too() {
        assert_eq!(looked_up(&[1], &[&[2, 1, 2]]), (ips(&[1, 2]), 1));
        assert_eq!(looked_up(&[1], &[&[]]), (ips(&[]), 1));
        assert_eq!(looked_up(&[1, 2], &[&[2]]), (ips(&[2]), EQUAL_RESPONSES));
        assert_eq!(looked_up(&[1, 2, 3], &[&[2], &[3], &[1]]), (ips(&[1, 2, 3]), 3));
        assert_eq!(looked_up(&[1, 2, 3], &[&[2], &[3]]), (ips(&[2, 3]), QUERIES_MAX));
    }

    #[test]
    fn a_family_of_addresses_is_lost_only_if_the_name_server_denies_it() {
        let [ipv4, moved, ipv6] = ["127.0.0.1", "127.0.0.2", "::1"].map(|ip| ip.parse().unwrap());
        let while_a_fails =
            |known: &[IpAddr], found| verified(known, found, |record| record != RecordType::A);

        assert_eq!(while_a_fails(&[], vec![]), None);
        assert_eq!(while_a_fails(&[ipv4], vec![]), None);
        assert_eq!(while_a_fails(&[ipv4, ipv6], vec![ipv6]), None);
        assert_eq!(while_a_fails(&[ipv4, ipv6], vec![ipv4]), Some(vec![ipv4]));
        assert_eq!(verified(&[ipv4, ipv6], vec![moved], |_| false), Some(vec![moved]));
        assert_eq!(verified(&[ipv4, ipv6], vec![], |_| true), Some(vec![]));
    }

    #[test]
    fn the_system_resolves_localhost_and_knows_that_another_name_does_not_exist() {
        let lookup = |host: &str| ask_system(&host.parse().unwrap());
        assert!(lookup("localhost").unwrap().iter().all(IpAddr::is_loopback));
        // Without a name server, the result is `None`.
        assert!(matches!(lookup("no-such-name.invalid").as_deref(), None | Some([])));
    }
}
