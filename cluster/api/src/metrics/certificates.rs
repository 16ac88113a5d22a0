//! The metrics `kenger_certificate_*`, with one series for each line of `cert list`.

use std::fmt;
use std::time::Duration;

use kenger_cluster::{Member, certificates};
use kenger_types::certificate::CertificateStatus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

/// A scrape must not wait for a leader.
const GATEWAYS_WAIT: Duration = Duration::from_millis(100);

type Sample = fn(&CertificateStatus) -> Option<u64>;

const GAUGES: [(&str, &str, Sample); 4] = [
    ("certificate_issued_timestamp_seconds", "Start of the certificate's validity", |status| {
        Some(status.certificate.as_ref()?.not_before.unix_ms() / 1_000)
    }),
    ("certificate_expiry_timestamp_seconds", "End of the certificate's validity", |status| {
        Some(status.certificate.as_ref()?.not_after.unix_ms() / 1_000)
    }),
    ("certificate_order_failures", "Failed ACME attempts since the last success", |status| {
        Some(status.failures.into())
    }),
    (
        "certificate_gateways_missing_key",
        "HTTPS gateways that lack the key; 0 except on the leader",
        |status| Some(status.missing_on.len() as u64),
    ),
];

/// The certificates at the time of one scrape.
#[derive(Debug)]
pub(super) struct CertificateMetrics(Vec<CertificateStatus>);

impl CertificateMetrics {
    pub(super) async fn collect(member: &Member) -> Self {
        let mut gateways = Vec::new();
        if member.leadership().leader.is_some_and(|leader| leader.id == member.id())
            && let Ok(Ok(reported)) = tokio::time::timeout(GATEWAYS_WAIT, member.gateways()).await
        {
            gateways = reported;
        }
        Self(certificates::list(&member.state(), &gateways, member.wall_clock()).certificates)
    }
}

impl Collector for CertificateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Names are hosts, or were checked at the upload, so they need no escaping.
        let name = |status: &CertificateStatus| ("name", status.name.clone());
        if self.0.is_empty() {
            return Ok(());
        }

        for (metric, help, sample) in GAUGES {
            let mut family = encoder.encode_descriptor(metric, help, None, MetricType::Gauge)?;
            for (status, value) in self.0.iter().filter_map(|status| Some((status, sample(status)?))) {
                family.encode_family(&[name(status)])?.encode_gauge(&value)?;
            }
        }

        let mut family = encoder.encode_descriptor(
            "certificate_state",
            "1 for the state in `cert list`",
            None,
            MetricType::Gauge,
        )?;
        for status in &self.0 {
            family
                .encode_family(&[name(status), ("state", status.state.to_string())])?
                .encode_gauge(&1_u64)?;
        }
        Ok(())
    }
}
