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
        registry.register("handshakes", "Completed TLS handshakes on the API port", self.handshakes.clone());
        let help = "TLS handshakes that failed or timed out";
        registry.register("handshake_failures", help, self.handshake_failures.clone());
        let help = "Requests that `tls require` rejects or would reject";
        registry.register("plaintext_requests", help, self.plaintext_requests.clone());

        registry.register("required", "1 if `tls require` is in effect", self.required.clone());
        let help = "Expiry of tls_cert_file, or 0";
        registry.register("certificate_expiry_timestamp_seconds", help, self.certificate_expiry.clone());
        let help = "1 while tls_cert_file is invalid";
        registry.register("certificate_reload_failed", help, self.certificate_reload_failed.clone());
    }
}
