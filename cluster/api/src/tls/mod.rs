//! TLS on the API port. `admission/plaintext.rs` enforces `tls require`, and `operations/tls.rs` manages it.
//!
//! Modules import each other in one direction: `clients`, `metrics`, `mode`, `operator` ← `certificates`.

mod certificates;
mod clients;
mod metrics;
mod mode;
mod operator;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kenger_cluster::Member;
use kenger_cluster::env::{BoxStream, Stream};
use kenger_cluster::tls::{Authority, HANDSHAKE_RECORD, provider};
use kenger_types::api::tls::MemberTls;
use kenger_types::trust::Pin;
use kenger_types::{Invalid, MemberId};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{SetOnce, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use certificates::Certificates;
pub(crate) use clients::Channel;
use clients::{Presence, RecentClients};
pub(crate) use metrics::TlsMetrics;
pub(crate) use mode::TlsMode;
pub use operator::CertificateFiles;

/// A handshake must complete within this time of its first byte. rustls limits its messages to 64 KiB.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS state of one member's API.
pub(crate) struct Tls {
    http1: Result<Arc<ServerConfig>, rustls::Error>,
    http2: Result<Arc<ServerConfig>, rustls::Error>,
    certificates: Arc<Certificates>,
    is_required: watch::Sender<bool>,
    pub(crate) clients: RecentClients,
    pub(crate) metrics: TlsMetrics,
}

/// The protocol of a port, which TLS negotiates.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// How one connection is protected. Its requests share it.
#[derive(Debug, Default)]
pub(crate) struct Security {
    pub(crate) is_tls: bool,
    /// The CA that the client has asked for.
    pub(crate) pin: Option<Pin>,
    /// Set by the first authenticated request.
    pub(crate) presence: OnceLock<Presence>,
    /// Set once a request was admitted that `tls require` would reject.
    pub(crate) exposed: SetOnce<()>,
}

impl Tls {
    pub(crate) fn new(member: &Member) -> Arc<Self> {
        let certificates = Arc::new(Certificates::new(member));
        let tls = Arc::new(Self {
            http1: server_config(Arc::clone(&certificates), &["http/1.1", "http/1.0"]),
            http2: server_config(Arc::clone(&certificates), &["h2"]),
            certificates,
            is_required: watch::Sender::default(),
            clients: RecentClients::default(),
            metrics: TlsMetrics::default(),
        });

        let id = member.id();
        let reporter = Arc::clone(&tls);
        member.provide_tls_report(move || reporter.report(id));
        tls
    }

    /// Waits for the first byte of a connection, and completes the handshake if that byte begins one.
    pub(crate) async fn accept(
        &self,
        stream: impl Stream + 'static,
        protocol: Protocol,
    ) -> io::Result<(BoxStream, Security)> {
        // Later reads are larger than this buffer, and bypass it.
        let mut stream = BufReader::with_capacity(1, stream);
        if stream.fill_buf().await? != [HANDSHAKE_RECORD] {
            return Ok((Box::new(stream), Security::default()));
        }

        // A CA may be added or retired during the handshake.
        let mut pins = self.certificates.pins();
        let config = match protocol {
            Protocol::Http1 => &self.http1,
            Protocol::Http2 => &self.http2,
        };
        let acceptor = TlsAcceptor::from(config.clone().map_err(io::Error::other)?);
        let accepted = timeout(HANDSHAKE_TIMEOUT, Box::pin(acceptor.accept(stream))).await;
        let stream = accepted.unwrap_or_else(|late| Err(late.into())).inspect_err(|_| {
            self.metrics.handshake_failures.inc();
        })?;
        self.metrics.handshakes.inc();

        pins.extend(self.certificates.pins());
        let name = stream.get_ref().1.server_name();
        let pin = name.and_then(|name| pins.into_iter().find(|pin| pin.server_name() == name));
        Ok((Box::new(stream), Security { is_tls: true, pin, ..Security::default() }))
    }

    /// Returns when `tls require` or `tls retire` forbids a connection that was admitted earlier.
    pub(crate) async fn forbids(&self, connection: &Security, member: &Member) {
        let mut authorities = member.api_authorities();
        let is_retired = |all: &Vec<Arc<Authority>>| all.iter().all(|it| Some(it.pin()) != connection.pin);
        let retired = async { authorities.wait_for(is_retired).await.is_ok() };
        tokio::select! {
            () = self.forbids_plaintext(connection) => {}
            true = retired, if connection.pin.is_some() => {}
        }
    }

    async fn forbids_plaintext(&self, connection: &Security) {
        connection.exposed.wait().await;
        // The sender outlives this call.
        let _ = self.is_required.subscribe().wait_for(|is_required| *is_required).await;
    }

    /// Follows the replicated mode, so that other changes of the state wake no connection.
    pub(crate) async fn follow_mode(&self, member: &Member) {
        let mut changes = member.access_changes();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let TlsMode { required } = TlsMode::of(&member.state());
            self.metrics.required.set(required.into());
            self.is_required.send_if_modified(|known| std::mem::replace(known, required) != required);
        }
    }

    /// Reads the operator's certificate. Open connections keep theirs.
    pub(crate) async fn load_certificate(&self, files: Option<CertificateFiles>) {
        let loaded = match files {
            Some(files) => tokio::task::spawn_blocking(move || files.load().map(Some)).await,
            None => Ok(Ok(None)),
        };
        self.certificates.set_operator(loaded.unwrap_or_else(|error| Err(Invalid(error.to_string()))));

        let operator = self.certificates.operator();
        let expiry_ms =
            operator.certificate.as_ref().map_or(0, |certificate| certificate.expires_at.unix_ms());
        self.metrics.certificate_expiry.set((expiry_ms / 1_000).cast_signed());
        self.metrics.certificate_reload_failed.set(operator.error.is_some().into());
    }

    fn report(&self, id: MemberId) -> MemberTls {
        let pins = self.certificates.pins();
        let mut report = MemberTls::unreported(id);
        report.reported = true;
        report.has_ca = !pins.is_empty();

        report.plaintext_clients = self.clients.list(Channel::Plaintext);
        if let [old, _new] = pins[..] {
            report.old_pin_clients = self.clients.list(Channel::Pinned(old));
        }

        let operator = self.certificates.operator();
        report.certificate_expires_at =
            operator.certificate.as_ref().map(|certificate| certificate.expires_at);
        report.certificate_error = operator.error.clone().map(String::from);
        report
    }
}

/// TLS 1.2 and 1.3, without resumption: a resumed session would outlive a retired CA or a replaced certificate.
fn server_config(certificates: Arc<Certificates>, alpn: &[&str]) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
