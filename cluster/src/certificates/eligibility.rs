//! The hosts for which an order cannot succeed. Trying would use up rate limits, and reveal internal names to the CA.

use kenger_types::route::HostPattern;

/// The domains of well-known public CAs. Any other CA may be a private one, and decides for itself.
const PUBLIC_CAS: [&str; 4] = [".letsencrypt.org", ".zerossl.com", ".pki.goog", ".ssl.com"];
/// Top-level domains that are reserved (RFC 6761, RFC 6762) or common in private networks.
const PRIVATE_DOMAINS: [&str; 12] = [
    "arpa",
    "consul",
    "corp",
    "example",
    "home",
    "internal",
    "invalid",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "test",
];

/// Returns why the CA at `directory` cannot certify a host.
pub(super) fn obstacle(host: &HostPattern, directory: &str) -> Option<&'static str> {
    let Some(name) = host.dns_name() else {
        return Some(match host.wildcard_suffix() {
            Some(_) => {
                "HTTP-01 cannot validate a wildcard; use `kengerctl cert add`, or a route for each host"
            }
            None => "certificates for IP addresses are not ordered; use `kengerctl cert add`",
        });
    };
    if name.contains('_') {
        return Some("a certificate cannot name a host with an underscore; rename it, or upload a wildcard");
    }

    let is_private = name.rsplit_once('.').is_none_or(|(_, top)| PRIVATE_DOMAINS.contains(&top));
    (is_private && is_public_ca(directory))
        .then_some("public CAs do not certify private names; use `kengerctl cert add`")
}

fn is_public_ca(directory: &str) -> bool {
    let authority = directory.split('/').nth(2).unwrap_or_default();
    PUBLIC_CAS.iter().any(|domain| authority.ends_with(domain))
}
