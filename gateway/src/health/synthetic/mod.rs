//! The synthetic checks of rollouts (`rollout start --check PATH`). They request configured paths, and replay the URLs that an operator
//! has allowed, without credentials. They follow no links.
//!
//! A *round* requests one page and some of its assets from one node of each version concurrently. A namespace has one round in
//! flight, and pauses for at least as long as the page usually takes, so that even a service with a single slow worker remains available.
//!
//! Modules use each other in one direction: [`forwarding`] ← [`request`] (one exchange), [`document`] (HTML), [`content`], [`origin`] ←
//! [`mod@reference`] ← [`pages`] (what to visit next) ← [`visitor`] (URLs and routes) ← [`assets`] ← [`round`] ← this one (tasks and their pace).

mod assets;
mod content;
mod document;
mod forwarding;
mod origin;
mod pages;
mod reference;
mod request;
mod round;
mod visitor;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::rollout_plan::CHECKS_PER_SECOND;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::assets::Assets;
use self::pages::Pages;
use self::round::Round;
use self::visitor::Service;
use crate::config::ProxyConfig;
use crate::dial::Dialer;
use crate::routing::{Router, Table};

const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(1_000 / CHECKS_PER_SECOND as u64);
/// Each 429 doubles the interval up to this.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(8);
/// Each round without a 429 multiplies the interval by this.
const RECOVERY_FACTOR: f64 = 0.9;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// Limits the requests for assets to an average of 40 per second and version.
const ASSET_INTERVAL_MIN: Duration = Duration::from_millis(25);

/// Runs one task for each served namespace whose rollout has checks, until it is dropped or a task panics.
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

/// Sends the checks of the service's current rollout until it ends.
async fn check_rollout(service: &Service) {
    let current = || {
        service.table.load().rollout.as_ref().map(|active| (active.rollout.id, active.options.checks.clone()))
    };
    let Some(rollout) = current() else { return };
    let mut pages = Pages::new(&rollout.1);
    let mut assets = <[Assets; 2]>::default();
    let mut interval = ROUND_INTERVAL_MIN;
    let mut due = Instant::now();

    while current().as_ref() == Some(&rollout) {
        let began = Instant::now();
        if began >= due {
            due = began + interval;
            if let Some(round) = Round::new(service, &mut pages) {
                let load = Box::pin(round.run(&mut pages, &mut assets)).await;
                let factor = if load.retry_after.is_some() { 2.0 } else { RECOVERY_FACTOR };
                interval = interval.mul_f64(factor).clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX);

                let pause = load.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX).max(load.duration);
                due = (began + interval.max(ASSET_INTERVAL_MIN * load.assets)).max(Instant::now() + pause);
            }
        }
        // A long pause must not delay the next rollout.
        tokio::time::sleep_until(due.min(Instant::now() + ROUND_INTERVAL_MIN)).await;
    }
}

fn has_checks(table: &Table) -> bool {
    table.rollout.as_ref().is_some_and(|active| !active.options.checks.is_empty())
}
