//! Records a deployment while its outcome depends on the command, so that the next command can end what that has left.
//!
//! The version's own record cannot serve: at a shutdown, the command removes it, but no longer reaches the registry.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kenger_types::policy::Period;
use kenger_types::{NamespaceName, Revision, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::names;
use super::paused::Paused;
use super::release::{DIRECTORY, Release};
use super::unit::{Unit, UnitState, files_in};
use crate::Result;
use crate::driver::registry::{GATEWAY_TIMEOUT, Registry};
use crate::driver::{Options, verdict};
use crate::machine::layout::{Access, Layout, failed};
use crate::process::terminal::say;

/// Sets the files apart from those of the releases.
const PREFIX: &str = "attempt-";

/// Stored as JSON. Only a command that has the application's lock writes or settles one.
#[derive(Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) version: ServiceVersion,
    pub(super) is_rollback: bool,
    is_immediate: bool,
    hold: Option<RaisedHold>,
}

/// The policy's `--hold-timeout` before and during a stop-first deployment.
#[derive(Serialize, Deserialize)]
struct RaisedHold {
    earlier: Option<Period>,
    raised: Period,
}

impl Attempt {
    /// Precedes the rollout and the change of the policy.
    pub(super) async fn record(registry: &Registry, release: &Release, options: Options) -> Result<()> {
        let Options { is_immediate, is_rollback, .. } = options;
        let mut attempt = Self { version: release.version.clone(), is_rollback, is_immediate, hold: None };
        if let Some(raised) = needed_hold(release) {
            let earlier = registry.hold().await?;
            attempt.hold = (earlier < Some(raised)).then_some(RaisedHold { earlier, raised });
        }

        let json = serde_json::to_string(&attempt).map_err(io::Error::from)?;
        Layout::System.write(&path(&release.unit()), &json, Access::Owner)
    }

    pub(super) fn files(namespace: &NamespaceName) -> Vec<PathBuf> {
        files_in(DIRECTORY, &format!("{PREFIX}{}", names::unit_prefix(namespace))).collect()
    }

    /// Leaves the outcome to the leader and the units.
    pub(super) fn forget(unit: &Unit) -> Result<()> {
        let path = path(unit);
        if path.exists() { fs::remove_file(&path).map_err(failed(&path)) } else { Ok(()) }
    }

    /// Ends all attempts whose versions are no longer starting. Returns those that it has reverted.
    ///
    /// Unless it `may_switch`, the attempt of a healthy version stays, so that a rollback can abort its rollout.
    pub(super) async fn settle_all(registry: &Registry, may_switch: bool) -> Result<Vec<Self>> {
        let mut reverted = Vec::new();
        for path in Self::files(&registry.namespace) {
            let attempt: Self =
                fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)).map_err(failed(&path))?;
            let unit = Unit::new(&registry.namespace, &attempt.version);
            let has_won = registry.stable_version().await?.as_ref() == Some(&attempt.version);

            match unit.state().await? {
                _ if has_won => {}
                UnitState::Ready => match attempt.unfinished_switch(registry).await? {
                    Some(id) if may_switch => {
                        // The version may have had requests, and migrated the data.
                        say(&format!("completing the switch to {}, which was cut off", attempt.version));
                        verdict::promote(registry, id, GATEWAY_TIMEOUT).await?;
                        if Paused::of(&unit)?.is_some() {
                            Paused::end(&registry.namespace)?;
                        }
                    }
                    Some(_) => continue,
                    None => {}
                },
                UnitState::Stopped if !unit.before().is_running().await? => {
                    attempt.revert(registry).await?;
                    reverted.push(attempt);
                }
                _ => continue,
            }
            Self::forget(&unit)?;
        }
        Ok(reverted)
    }

    /// Returns the version's rollout, if only a command would end it.
    async fn unfinished_switch(&self, registry: &Registry) -> Result<Option<Revision>> {
        let active = registry.active_rollout().await?;
        Ok(active.filter(|active| self.is_immediate && active.to == self.version).map(|active| active.id))
    }

    async fn revert(&self, registry: &Registry) -> Result<()> {
        registry.abort_if_orphaned(&self.version).await?;
        let Some(RaisedHold { earlier, raised }) = self.hold else { return Ok(()) };

        // A later stop-first deployment may rely on the raised value.
        let stable = registry.stable_version().await?;
        let releases = Release::all(&registry.namespace)?;
        let stable = releases.iter().find(|release| Some(&release.version) == stable.as_ref());
        let needed = stable.and_then(needed_hold);

        registry.await_first_check(GATEWAY_TIMEOUT).await;
        registry.swap_hold(Some(raised), earlier.max(needed)).await
    }
}

fn needed_hold(Release { lifecycle, .. }: &Release) -> Option<Period> {
    format!("{}s", lifecycle.hold_timeout().as_secs()).parse().ok().filter(|_| lifecycle.stop_first)
}

fn path(unit: &Unit) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{PREFIX}{}.json", unit.stem))
}
