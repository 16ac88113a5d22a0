//! Raises the policy's `--hold-timeout` while containers are replaced, and puts the operator's value back.
//!
//! Releases of several services may need the same namespace to wait, such as that of a proxy. They share one record, and the last one
//! to end restores the value. That also covers releases that were killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::NamespaceName;
use kenger_types::policy::Period;
use serde::{Deserialize, Serialize};

use crate::containers::context::{Context, Record};
use crate::driver::registry::Registry;
use crate::process::terminal::warn;
use crate::{Result, eventually};

/// An interrupted command takes a moment to end.
const RELEASE_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Another release has the record only for a few calls of the registry.
const RECORD_LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// For the gateways to check a node that has just registered.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The milliseconds of each raised value. They tell it from an operator's, also on a machine that lacks its record.
const MARK_MS: u32 = 7;

type Raised = BTreeMap<NamespaceName, Hold>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Hold {
    /// The operator's value.
    earlier: Option<Period>,
    /// Each is recorded before it is set.
    values: BTreeSet<Period>,
    /// The namespaces of the releases that need it.
    releases: BTreeSet<NamespaceName>,
}

impl Hold {
    /// Returns the record once `wanted` is in effect, or `None` if the `current` value is not this machine's to change.
    fn raised(known: Option<&Self>, current: Option<Period>, wanted: Period) -> Option<Self> {
        let mut hold = known.cloned().unwrap_or_default();
        match current {
            Some(current) if hold.values.contains(&current) => {}
            Some(current) if current >= wanted || current.get().subsec_millis() == MARK_MS => return None,
            _ => hold.earlier = current,
        }
        hold.values.insert(wanted);
        Some(hold)
    }
}

pub(crate) struct Holds<'a> {
    context: &'a Context,
    client: Client,
    release: NamespaceName,
    /// Keeps other releases of the namespace out, and shows all others that this one runs.
    _lock: File,
}

impl<'a> Holds<'a> {
    /// Fails while another release of the namespace runs.
    pub(crate) async fn lock(context: &'a Context, release: NamespaceName) -> Result<Self> {
        let lock = eventually(RELEASE_LOCK_TIMEOUT, async || lock_release(context, &release)).await?;
        Ok(Self { context, client: context.client()?, release, _lock: lock })
    }

    /// Makes the requests for a namespace wait while no node serves, for at least this long. Returns false after a warning.
    pub(crate) async fn raise(&self, registry: &Registry, timeout: Duration) -> bool {
        let raised = self.try_raise(registry, timeout).await;
        let namespace = &registry.namespace;
        raised
            .inspect_err(|error| warn(&format!("requests for {namespace} may fail: {}", error.describe().0)))
            .is_ok()
    }

    async fn try_raise(&self, registry: &Registry, timeout: Duration) -> Result<()> {
        let seconds = timeout.as_secs().min(Period::MAX.get().as_secs() - 1);
        let wanted = format!("{}ms", seconds * 1_000 + u64::from(MARK_MS)).parse()?;

        let (lock, mut record) = self.open().await?;
        let mut all = record.get().clone();
        let current = registry.hold().await?;
        if let Some(mut hold) = Hold::raised(all.get(&registry.namespace), current, wanted) {
            hold.releases.insert(self.release.clone());
            all.insert(registry.namespace.clone(), hold);
            record.set(all)?;
            registry.swap_hold(current, current.max(Some(wanted))).await?;
        }
        drop(lock);
        registry.await_gateways().await
    }

    /// Puts back each value that no running release needs.
    pub(crate) async fn restore(self) {
        if let Err(error) = self.try_restore().await {
            warn(&format!("--hold-timeout stays raised until the next release: {}", error.describe().0));
        }
    }

    async fn try_restore(&self) -> Result<()> {
        let (_lock, mut record) = self.open().await?;
        let mut all = record.get().clone();
        for (namespace, mut hold) in all.clone() {
            hold.releases
                .retain(|other| *other != self.release && lock_release(self.context, other).is_err());
            if hold.releases.is_empty() {
                let registry = Registry::with_client(self.client.clone(), namespace.clone());
                if let Some(own) = registry.hold().await?.filter(|current| hold.values.contains(current)) {
                    // A node that keeps failing its check must not keep the requests waiting.
                    registry.await_first_check(FIRST_CHECK_TIMEOUT).await;
                    registry.swap_hold(Some(own), hold.earlier).await?;
                }
                all.remove(&namespace);
            } else {
                all.insert(namespace, hold);
            }
            record.set(all.clone())?;
        }
        Ok(())
    }

    async fn open(&self) -> Result<(File, Record<Raised>)> {
        let lock = async || self.context.layout().lock("change of hold timeouts");
        Ok((eventually(RECORD_LOCK_TIMEOUT, lock).await?, self.context.record("holds")?))
    }
}

fn lock_release(context: &Context, namespace: &NamespaceName) -> Result<File> {
    context.layout().lock(&format!("release of {namespace}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_a_release_is_never_taken_for_the_operators() {
        let period = |text: &str| text.parse::<Period>().ok();
        let own = Hold {
            earlier: period("5s"),
            values: period("16007ms").into_iter().collect(),
            ..Hold::default()
        };
        for (known, current, expected) in [
            (None, "", Some("")),
            (None, "30s", Some("30s")),
            (None, "10m", None),
            // Of another machine.
            (None, "16007ms", None),
            (Some(&own), "20007ms", None),
            // Of a concurrent or killed release here.
            (Some(&own), "16007ms", Some("5s")),
            // The operator has changed it meanwhile.
            (Some(&own), "30s", Some("30s")),
            (Some(&own), "", Some("")),
        ] {
            let raised = Hold::raised(known, period(current), period("200007ms").unwrap());
            assert_eq!(raised.map(|hold| hold.earlier), expected.map(period), "{current}");
        }
    }
}
