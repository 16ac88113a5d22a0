//! Makes a version stable once a plain `docker compose up` has put it in the place of the stable one.
//!
//! The leader does that too, but only with automatic rollouts, and never for a version that has lost before: it cannot tell removed
//! containers from crashed ones. The agent can.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::{NamespaceName, ServiceVersion};

use super::view::View;
use crate::Result;
use crate::containers::context::Record;
use crate::driver::registry::{Registry, is_switch};
use crate::driver::verdict;

/// With more versions than this, those without containers are forgotten.
const VERSIONS_MAX: usize = 4_096;

pub(super) type Versions = BTreeMap<NamespaceName, BTreeSet<ServiceVersion>>;

pub(super) struct Succession {
    pub(super) client: Client,
    /// The versions that have had containers here since their namespace last had only one.
    pub(super) seen: Record<Versions>,
}

impl Succession {
    /// `ready` has the namespaces with a registered container.
    pub(super) async fn reconcile(&mut self, view: &View, ready: &BTreeSet<&NamespaceName>) -> Result<()> {
        let mut present = Versions::new();
        for container in view.containers.values() {
            present.entry(container.labels.namespace.clone()).or_default().insert(container.version.clone());
        }

        let mut seen = self.seen.get().clone();
        if seen.values().map(BTreeSet::len).sum::<usize>() > VERSIONS_MAX {
            seen.clear();
        }
        for (namespace, versions) in present {
            let seen = seen.entry(namespace.clone()).or_default();
            seen.extend(versions.iter().cloned());
            if let Some(only) = versions.first().filter(|_| versions.len() == 1 && seen.len() > 1)
                && ready.contains(&namespace)
            {
                succeed(&Registry::with_client(self.client.clone(), namespace), only, seen).await?;
                *seen = versions;
            }
        }
        self.seen.set(seen)
    }
}

/// Does nothing while any machine has a node of another version, or if the split names a version that is yet to come.
async fn succeed(
    registry: &Registry,
    version: &ServiceVersion,
    seen: &BTreeSet<ServiceVersion>,
) -> Result<()> {
    let stable = registry.stable_version().await?;
    let Some(stable) = stable.filter(|stable| stable != version && seen.contains(stable)) else {
        return Ok(());
    };
    let nodes = registry.nodes().await?;
    if nodes.iter().any(|node| node.metadata.version() != Some(version.as_str())) {
        return Ok(());
    }

    match registry.active_rollout().await? {
        // It belongs to a stop-first release, which would take an abort for its failure.
        Some(active) if active.to == *version && is_switch(&active) => {
            verdict::promote(registry, active.id, Duration::ZERO).await?;
        }
        Some(_) => {
            registry.abort().await?;
            registry.switch_to(version).await?;
        }
        None => registry.switch_to(version).await?,
    }
    tracing::info!(namespace = %registry.namespace, %version, replaces = %stable, "a version is now stable");
    Ok(())
}
