//! Decides what the leader does next for one host.

use std::collections::BTreeSet;

use kenger_state::{ResourceWrite, Typed};
use kenger_types::certificate::Certificate;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::route::GroupName;
use kenger_types::{Invalid, Revision, Timestamp};

use super::record::{AcmeConfig, Backoff, HostRecord, Issued, acme_name, end_order, remove_certificate};

/// A host that has a route, an ACME certificate or a record.
#[derive(Debug, Clone, Default)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// The groups of its routes, as far as ACME is set up for them.
    pub(crate) groups: BTreeSet<GroupName>,
    /// Why it cannot be ordered.
    pub(crate) obstacle: Option<&'static str>,
    /// An upload makes an order unnecessary until then.
    pub(crate) covered_until: Option<Timestamp>,
    /// The one from ACME.
    pub(crate) certificate: Option<Certificate>,
    pub(crate) has_key: bool,
    pub(crate) record: HostRecord,
    /// The record's `mod_revision`; 0 if it is not stored.
    pub(crate) revision: Revision,
}

/// The leader's work for a host, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    /// Deletes everything about the host.
    Remove,
    /// Abandons an order, and keeps the certificate.
    Cancel,
    /// Starts or resumes an order.
    Order,
    /// Asks the CA when to renew.
    CheckRenewal,
    /// Ends the backoff if the host has become reachable.
    Probe,
}

impl Host {
    /// `config` is `None` while ACME is off.
    pub(crate) fn job(&self, config: Option<&Typed<AcmeConfig>>, now: Timestamp) -> Option<Job> {
        let Some(config) = config.filter(|_| self.is_wanted(now)) else { return self.cleanup(now) };

        if self.next_order_at(config).is_none_or(|time| time <= now) {
            return Some(Job::Order);
        }
        match self.backoff(config) {
            Some(backoff) => backoff.awaits_probe.then_some(Job::Probe),
            None => Some(Job::CheckRenewal),
        }
    }

    /// An unneeded certificate stays until it expires: its route may return, and CAs limit duplicates.
    fn cleanup(&self, now: Timestamp) -> Option<Job> {
        match &self.certificate {
            None => (self.revision != Revision(0)).then_some(Job::Remove),
            Some(certificate) if certificate.not_after < now && !self.is_needed(now) => Some(Job::Remove),
            Some(_) => (self.record != self.idle_record()).then_some(Job::Cancel),
        }
    }

    /// Returns true if a route depends on the ACME certificate, or an operator has asked for it.
    pub(crate) fn is_needed(&self, now: Timestamp) -> bool {
        !self.groups.is_empty()
            && (self.record.is_requested || self.covered_until.is_none_or(|end| end <= now))
    }

    pub(crate) fn is_wanted(&self, now: Timestamp) -> bool {
        self.is_needed(now) && self.obstacle.is_none()
    }

    /// Returns `None` if nothing delays an order.
    pub(super) fn next_order_at(&self, config: &Typed<AcmeConfig>) -> Option<Timestamp> {
        if let Some(backoff) = self.backoff(config) {
            return Some(backoff.until);
        }
        let is_settled = self.has_key && self.record.order.is_none() && !self.record.is_requested;
        self.issued_by(&config.value).filter(|_| is_settled).map(|issued| issued.renew_at)
    }

    pub(crate) fn backoff(&self, config: &Typed<AcmeConfig>) -> Option<&Backoff> {
        self.record.backoff.as_ref().filter(|backoff| backoff.config == config.record.mod_revision)
    }

    /// Ignores a certificate of another CA, such as one from a staging environment, which must be replaced.
    fn issued_by(&self, config: &AcmeConfig) -> Option<&Issued> {
        self.record.issued.as_ref().filter(|issued| issued.directory == config.settings.directory)
    }

    /// Returns the ARI identifier of the certificate that a new order replaces. Every second attempt omits it: if a CA fails
    /// on the field with a 5xx response, nothing tells that from an outage.
    pub(crate) fn replaces(&self, config: &Typed<AcmeConfig>) -> Option<&str> {
        let failures = self.backoff(config).map_or(0, |backoff| backoff.failures);
        self.issued_by(&config.value)?.ari_id.as_deref().filter(|_| failures.is_multiple_of(2))
    }

    /// Returns true if a gateway can respond to the host's challenge.
    pub(crate) fn has_gateway(&self, gateways: &[WithDiagnostics<Gateway>]) -> bool {
        let live = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
        let mut listeners = live.filter_map(|gateway| gateway.diagnostics.ingress.as_ref());
        listeners.any(|ingress| ingress.http && self.groups.contains(&ingress.group))
    }

    /// Returns the record without any order, request or failure.
    pub(crate) fn idle_record(&self) -> HostRecord {
        HostRecord { issued: self.record.issued.clone(), ..HostRecord::default() }
    }

    /// Returns the record with a backoff that ends now. The next failure continues its count.
    pub(crate) fn expedited_record(&self, now: Timestamp) -> HostRecord {
        let backoff = self.record.backoff.clone().map(|backoff| Backoff { until: now, ..backoff });
        HostRecord { backoff, ..self.record.clone() }
    }

    /// Returns the writes that replace the record, unless it has changed. The record's is the first.
    pub(crate) fn put(&self, record: &HostRecord) -> Result<Vec<ResourceWrite>, Invalid> {
        let mut writes = vec![ResourceWrite::put(&self.name, record)?.if_revision(self.revision)];
        if record.order.is_none() {
            writes.extend(end_order(&self.name)?);
        }
        Ok(writes)
    }

    /// Returns the writes that delete everything about the host, unless its record has changed.
    pub(crate) fn remove(&self) -> Result<Vec<ResourceWrite>, Invalid> {
        let record = ResourceWrite::delete::<HostRecord>(&self.name)?.if_revision(self.revision);
        Ok([vec![record], end_order(&self.name)?, remove_certificate(&acme_name(&self.name))?].concat())
    }
}
