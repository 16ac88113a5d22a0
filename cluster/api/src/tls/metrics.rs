//! The metrics `kenger_tls_*`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Default)]
pub(crate) struct TlsMetrics {
    pub(super) handshakes: Counter,
    pub(super) handshake_failures: Counter,
    pub(crate) plaintext_requests: Counter,
    pub(super) required: Gauge,
    pub(super) certificate_expiry: Gauge,
    pub(super) certificate_reload_failed: Gauge,
}

impl TlsMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("tls");
        for (name, counter, help) in [
            ("handshakes", &self.handshakes, "Completed TLS handshakes on the API port"),
            ("handshake_failures", &self.handshake_failures, "TLS handshakes that failed or timed out"),
            (
                "plaintext_requests",
                &self.plaintext_requests,
                "Requests that `tls require` rejects or would reject",
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        for (name, gauge, help) in [
            ("required", &self.required, "1 if `tls require` is in effect"),
            (
                "certificate_expiry_timestamp_seconds",
                &self.certificate_expiry,
                "Expiry of tls_cert_file, or 0",
            ),
            (
                "certificate_reload_failed",
                &self.certificate_reload_failed,
                "1 while tls_cert_file is invalid",
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
    }
}
