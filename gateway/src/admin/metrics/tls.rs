//! The metrics of HTTPS listeners and their certificates.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;

use super::{add, counter, gauge, set, single};
use crate::admin::state::Sources;
use crate::config::ListenerKind;
use crate::proxy::HandshakeFailure;

impl Sources {
    pub(super) fn tls(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let Some(store) = &self.certificates else { return Ok(()) };
        self.handshakes(encoder)?;

        let missing = store.status().missing.len() as u64;
        single(encoder, "certificate_keys_missing", "Certificates whose key the gateway lacks", missing)?;

        let mut metric = counter(encoder, "certificate_errors", "Failures to fetch or to cache keys")?;
        add(&mut metric, &[("operation", "fetch")], store.fetch_errors.get())?;
        add(&mut metric, &[("operation", "cache")], store.cache_write_errors.get())?;

        let mut metric =
            gauge(encoder, "certificate_expiry_timestamp_seconds", "Expiry of a served certificate")?;
        for certificate in store.index().entries.iter().map(|entry| &entry.certificate) {
            set(
                &mut metric,
                &[("name", certificate.name.as_str())],
                certificate.spec.not_after.unix_ms() / 1_000,
            )?;
        }
        Ok(())
    }

    fn handshakes(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let listeners =
            self.listeners.iter().enumerate().filter(|(_, config)| config.kind == ListenerKind::Https);
        let listeners = listeners.map(|(index, config)| (index, config.address.to_string()));

        let mut metric = counter(encoder, "tls_handshakes", "Completed TLS handshakes with clients")?;
        for (index, address) in listeners.clone() {
            for (row, version) in ["1.2", "1.3"].into_iter().enumerate() {
                for (column, kind) in ["full", "resumed"].into_iter().enumerate() {
                    let total = self.sum(index, |counters| counters.handshakes[row][column].get());
                    add(
                        &mut metric,
                        &[("listener", &*address), ("version", version), ("kind", kind)],
                        total,
                    )?;
                }
            }
        }

        let mut metric = counter(encoder, "tls_handshake_failures", "Failed TLS handshakes, by reason")?;
        for (index, address) in listeners {
            for (reason, name) in HandshakeFailure::NAMES.into_iter().enumerate() {
                let total = self.sum(index, |counters| counters.handshake_failures[reason].get());
                add(&mut metric, &[("listener", &*address), ("reason", name)], total)?;
            }
        }
        Ok(())
    }
}
