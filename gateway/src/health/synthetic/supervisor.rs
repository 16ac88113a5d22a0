//! Runs one task for each served namespace whose rollout has checks.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::visitor::Service;
use super::{check_rollout, has_checks};
use crate::config::ProxyConfig;
use crate::dial::Dialer;
use crate::routing::Router;

/// Runs until it is dropped, or a task panics.
pub(crate) async fn run_synthetic_checks(router: Arc<Router>, dialer: Arc<Dialer>, config: ProxyConfig) {
    let mut registry_changed = router.registry_changed();
    let mut tasks = JoinSet::new();
    let mut running = BTreeSet::new();
    loop {
        for (name, table) in router.tables(has_checks) {
            if running.insert(name.clone()) {
                let service = Service {
                    namespace: name.clone(),
                    table,
                    router: Arc::clone(&router),
                    dialer: Arc::clone(&dialer),
                    config: config.clone(),
                };
                tasks.spawn(async move {
                    check_rollout(&service).await;
                    name
                });
            }
        }

        tokio::select! {
            _ = registry_changed.changed() => {}
            Some(ended) = tasks.join_next() => {
                let Ok(name) = ended else { return };
                running.remove(&name);
            }
        }
    }
}
