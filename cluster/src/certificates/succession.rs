//! Decides which earlier uploads a new one replaces, and finds those that gateways would serve instead of it.

use std::collections::BTreeSet;

use kenger_types::Timestamp;
use kenger_types::certificate::{Certificate, select};

/// An upload that covers a host of the new certificate.
pub(super) struct Rival {
    pub(super) name: String,
    pub(super) certificate: Certificate,
    /// A host can have both an ECDSA and an RSA certificate, for different clients.
    pub(super) has_same_algorithm: bool,
}

impl Rival {
    pub(super) fn has_hosts_of(&self, new: &Certificate) -> bool {
        BTreeSet::from_iter(&self.certificate.names) == BTreeSet::from_iter(&new.names)
    }

    /// Returns whether `new` is a reissue of it. If it is named after a host, `new` may have further hosts or another algorithm.
    pub(super) fn is_succeeded_by(&self, new: &Certificate) -> bool {
        let is_named_after_host = new.names.iter().any(|host| name_of(host) == self.name);
        (self.has_same_algorithm && self.has_hosts_of(new))
            || (is_named_after_host && self.certificate.names.iter().all(|host| new.covers(host)))
    }

    /// Returns the hosts of `new` for which gateways prefer this one.
    pub(super) fn hosts_won<'a>(&self, new: &'a Certificate, now: Timestamp) -> Vec<&'a str> {
        let wins = |host: &&str| {
            select([&self.certificate, new], |it| it, host, now)
                .is_some_and(|served| served.fingerprint != new.fingerprint)
        };
        new.names.iter().map(String::as_str).filter(wins).collect()
    }
}

/// Returns the name of an upload that is named after this host.
pub(super) fn name_of(host: &str) -> String {
    host.replace(':', "-")
}
