//! Judges a version that has no rollout to do that, by the responses that its visitors get.

use std::time::Duration;

use kenger_judge::Probation;
use kenger_types::ServiceVersion;
use kenger_types::gateway::VersionTraffic;
use kenger_types::latency::Latencies;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::containers::release::session::CONTACT_TIMEOUT;
use crate::driver::registry::Registry;
use crate::process::terminal::warn;
use crate::run::short_runs::RUN_MIN;
use crate::{CommandError, Result, eventually};

/// How long a version is watched, and must stay ready.
pub(crate) const PROBATION: Duration = RUN_MIN;

/// Returns the requests to a version since the gateways started, without their latencies. Returns `None` after a warning.
pub(crate) async fn traffic(registry: &Registry, version: &ServiceVersion) -> Option<VersionTraffic> {
    let read = eventually(CONTACT_TIMEOUT, async || read_traffic(registry, version).await).await;
    read.inspect_err(|error| {
        warn(&format!("the errors that visitors get are not checked: {}", error.describe().0));
    })
    .ok()
}

async fn read_traffic(registry: &Registry, version: &ServiceVersion) -> Result<VersionTraffic> {
    let gateways = registry.client.refreshed_gateways().await?;
    // A new leader has no reports yet.
    if gateways.is_empty() {
        return Err(CommandError::Unavailable("no gateway reports".to_owned()));
    }

    let mut sum = VersionTraffic::default();
    for own in gateways.iter().filter_map(|gateway| gateway.namespaces.get(&registry.namespace)) {
        [&own.versions, &own.undrawn]
            .iter()
            .filter_map(|by| by.get(version.as_str()))
            .for_each(|part| sum.add(part));
    }
    Ok(VersionTraffic { heads: Latencies::default(), ..sum })
}

/// The requests to a version from some moment on.
pub(crate) struct Visitors {
    version: ServiceVersion,
    before: VersionTraffic,
}

impl Visitors {
    /// Returns `None` after a warning.
    pub(crate) async fn begin(registry: &Registry, version: &ServiceVersion) -> Option<Self> {
        Some(Self { version: version.clone(), before: traffic(registry, version).await? })
    }

    /// As [`Self::begin`], but neither waits for a gateway nor warns.
    pub(crate) async fn try_to_begin(registry: &Registry, version: &ServiceVersion) -> Option<Self> {
        Some(Self { version: version.clone(), before: read_traffic(registry, version).await.ok()? })
    }

    /// Watches the version, and describes its failures if it is worse. `baseline` has the requests to the old version. The time without
    /// a registry does not count.
    pub(crate) async fn find_regression(
        &self,
        registry: &Registry,
        baseline: &VersionTraffic,
    ) -> Option<String> {
        let mut test = Probation::new(baseline);
        let mut last = self.before.clone();
        let mut seconds = interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for _ in 0..=PROBATION.as_secs() {
            seconds.tick().await;
            let Some(total) = traffic(registry, &self.version).await else { break };
            test.add(&total.since(&last));
            last = total;
        }

        let own = describe(&last.since(&self.before));
        test.has_failed()
            .then(|| format!("{own}; the old version: {} of {}", baseline.broken(), baseline.requests))
    }

    /// Watches a version that has returned. Its errors are only a warning, because the other version was not wanted either.
    pub(crate) async fn report_errors(&self, registry: &Registry) {
        sleep(PROBATION).await;
        let own = traffic(registry, &self.version).await.map(|total| total.since(&self.before));
        if let Some(own) = own.filter(|own| own.broken() > 0) {
            warn(&format!(
                "since {} has returned, {}. The likely cause is data that the other version has changed, such as a new NOT NULL \
                 column. If so, undo that migration, or release a fixed version",
                self.version,
                describe(&own)
            ));
        }
    }
}

fn describe(traffic: &VersionTraffic) -> String {
    format!("{} of {} requests got a 5xx or no response", traffic.broken(), traffic.requests)
}
