//! Judges a version that has stopped its predecessor first, by the responses that its visitors get.

use std::time::Duration;

use kenger_judge::Probation;
use kenger_types::ServiceVersion;
use kenger_types::gateway::VersionTraffic;
use kenger_types::latency::Latencies;
use tokio::time::{MissedTickBehavior, interval};

use crate::Result;
use crate::driver::registry::Registry;

/// Returns the requests to a version since the gateways started, without their latencies.
pub(crate) async fn traffic(registry: &Registry, version: &ServiceVersion) -> Result<VersionTraffic> {
    let mut sum = VersionTraffic::default();
    for gateway in registry.client.refreshed_gateways().await? {
        if let Some(own) = gateway.namespaces.get(&registry.namespace) {
            [&own.versions, &own.undrawn]
                .iter()
                .filter_map(|by| by.get(version.as_str()))
                .for_each(|part| sum.add(part));
        }
    }
    Ok(VersionTraffic { heads: Latencies::default(), ..sum })
}

/// Watches a version for the time of `probation`, and describes its failures if it is worse. `baseline` has the requests to the old
/// version, and `before` those that the new one had before its start.
pub(crate) async fn find_regression(
    registry: &Registry,
    version: &ServiceVersion,
    baseline: &VersionTraffic,
    before: &VersionTraffic,
    probation: Duration,
) -> Option<String> {
    let mut test = Probation::new(baseline);
    let mut last = before.clone();
    let mut seconds = interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for _ in 0..=probation.as_secs() {
        seconds.tick().await;
        // An election is no evidence against the version.
        let Ok(total) = traffic(registry, version).await else { continue };
        test.add(&total.since(&last));
        last = total;
    }

    let own = last.since(before);
    test.has_failed().then(|| {
        format!(
            "{} of {} requests got a 5xx or no response; the old version: {} of {}",
            own.broken(),
            own.requests,
            baseline.broken(),
            baseline.requests
        )
    })
}
