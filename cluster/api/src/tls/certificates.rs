//! Selects the certificate for a handshake by its server name (SNI).
//!
//! | server name | certificate |
//! |---|---|
//! | that of a pin | from that CA |
//! | that of an unknown pin | from the oldest CA, so that the client can report a wrong pin |
//! | any other, or none | the operator's; without one, from the oldest CA, which every copy of `ca.pem` has |

use std::sync::Arc;

use kenger_cluster::Member;
use kenger_cluster::tls::Authority;
use kenger_types::trust::{Pin, SERVER_NAME_SUFFIX};
use kenger_types::{Invalid, parse};
use parking_lot::{Mutex, MutexGuard};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use super::operator::OperatorCertificate;

#[derive(Debug)]
pub(super) struct Certificates {
    /// The hosts that this member's certificates name, besides loopback.
    hosts: Vec<String>,
    issued: Mutex<Issued>,
    operator: Mutex<OperatorState>,
}

#[derive(Debug)]
struct Issued {
    authorities: watch::Receiver<Vec<Arc<Authority>>>,
    /// One for each CA, oldest first.
    leaves: Vec<Leaf>,
}

#[derive(Debug)]
struct Leaf {
    pin: Pin,
    server_name: String,
    key: Arc<CertifiedKey>,
}

#[derive(Debug, Default)]
pub(super) struct OperatorState {
    pub(super) certificate: Option<OperatorCertificate>,
    /// Why the last reload failed.
    pub(super) error: Option<Invalid>,
}

impl Certificates {
    pub(super) fn new(member: &Member) -> Self {
        let host = parse::split_host_port(&member.advertised_api()).map(|(host, _)| host.to_string());
        let mut authorities = member.api_authorities();
        authorities.mark_changed();

        let issued = Mutex::new(Issued { authorities, leaves: Vec::new() });
        Self { hosts: host.into_iter().collect(), issued, operator: Mutex::default() }
    }

    /// Returns the pins that this member serves, oldest first.
    pub(super) fn pins(&self) -> Vec<Pin> {
        self.issued().leaves.iter().map(|leaf| leaf.pin).collect()
    }

    pub(super) fn operator(&self) -> MutexGuard<'_, OperatorState> {
        self.operator.lock()
    }

    /// Takes the outcome of reading the operator's files. After an error, the last valid pair stays in effect.
    pub(super) fn set_operator(&self, loaded: Result<Option<OperatorCertificate>, Invalid>) {
        let mut state = self.operator();
        match loaded {
            Ok(certificate) => {
                if let Some(new) = &certificate
                    && state.certificate.as_ref().is_none_or(|old| old.key.cert != new.key.cert)
                {
                    tracing::info!(expires_at = %new.expires_at, "loaded tls_cert_file");
                }
                *state = OperatorState { certificate, error: None };
            }
            Err(error) => {
                if state.error.as_ref() != Some(&error) {
                    tracing::warn!("{error}; the previous certificate stays in effect");
                }
                state.error = Some(error);
            }
        }
    }

    /// Issues the leaves on demand, so that a CA is served from the moment at which it is applied.
    fn issued(&self) -> MutexGuard<'_, Issued> {
        let mut issued = self.issued.lock();
        if issued.authorities.has_changed().unwrap_or(false) {
            let authorities = issued.authorities.borrow_and_update().clone();
            issued.leaves = authorities.iter().filter_map(|authority| self.issue(authority)).collect();
        }
        issued
    }

    fn issue(&self, authority: &Authority) -> Option<Leaf> {
        let pin = authority.pin();
        let key =
            authority.issue_server(&self.hosts).inspect_err(|error| tracing::error!(%pin, "{error}")).ok()?;
        Some(Leaf { pin, server_name: pin.server_name(), key })
    }
}

impl Issued {
    fn named(&self, server_name: &str) -> Option<&Leaf> {
        self.leaves.iter().find(|leaf| leaf.server_name == server_name)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        if !name.ends_with(SERVER_NAME_SUFFIX)
            && let Some(certificate) = &self.operator().certificate
        {
            return Some(Arc::clone(&certificate.key));
        }

        let issued = self.issued();
        issued.named(name).or(issued.leaves.first()).map(|leaf| Arc::clone(&leaf.key))
    }
}
