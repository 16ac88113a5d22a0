//! Creates, reseals and rotates the CAs of the API, and keeps their public files up to date.
//!
//! Every write is a compare-and-set, and only an operator ever replaces a CA: clients have pinned it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kenger_state::{Actor, Command, State};
use kenger_tls::Authority;
use kenger_types::MemberId;
use kenger_types::log::THROTTLED;
use kenger_types::trust::Pin;
use tokio::time::{sleep, timeout};

use super::status::StatusReporter;
use crate::error::TrustError;
use crate::leader::{FirstWrite, Proposer};
use crate::trust::{self, Authorities, SealState, SealedKey, TrustReport};

/// Interval between checks for work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while readiness and the first write wait for the CA.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// A member with a leader becomes ready after this time even without a CA.
const READINESS_WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct AuthorityKeeper {
    authorities: Arc<Authorities>,
    first_write: FirstWrite,
    reporter: Arc<StatusReporter>,
    proposer: Arc<Proposer>,
    is_ready: AtomicBool,
}

impl AuthorityKeeper {
    pub(crate) fn new(
        first_write: FirstWrite,
        reporter: Arc<StatusReporter>,
        proposer: Arc<Proposer>,
    ) -> Self {
        let authorities = Arc::clone(&reporter.authorities);
        let is_ready = AtomicBool::new(!reporter.leader.env.uses_tls());
        Self { authorities, first_write, reporter, proposer, is_ready }
    }

    /// Returns true once the public files are written, or no CA is to be expected soon.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Runs until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let leader = &self.reporter.leader;
        let work = async {
            // Until then, the member may still replay records that are long replaced.
            while leader.observer.leadership().leader.is_none() || !leader.observer.is_caught_up() {
                sleep(FIRST_CHECK_INTERVAL).await;
            }
            tokio::join!(self.maintain(), self.publish());
        };
        leader.stopping.run_until_cancelled(Box::pin(work)).await;
    }

    /// Adds a CA, which replaces any that cannot be unsealed. The applied state must be up to date.
    pub(crate) async fn rotate(&self, actor: Actor, force: bool) -> Result<Pin, TrustError> {
        let state = self.first_write.state();
        let (mut all, seal) = self.authorities.unseal(&state);
        if seal == SealState::Missing {
            return Err(rejected("the cluster has not created its CA yet; try again"));
        }
        if all.len() > 1 {
            return Err(rejected("there are two CAs already; run `kengerctl tls retire` first"));
        }

        let reports = self.reporter.trust().await;
        self.check_no_secret_rotation(seal, &reports)?;
        if seal == SealState::Locked
            && !force
            && let Some((id, _)) = reports.iter().find(|(_, report)| report.is_none())
        {
            return Err(rejected(format!(
                "member {id} does not respond, and may have the secret that unseals the CA; start it, or use \
                 `force` (--force) to discard the CA"
            )));
        }

        let authority = Arc::new(Authority::generate().map_err(rejected)?);
        all.push(Arc::clone(&authority));
        self.proposer.propose(self.put(&all, &state)?, actor).await?;
        Ok(authority.pin())
    }

    /// Removes the older of two CAs. The applied state must be up to date.
    pub(crate) async fn retire(&self, actor: Actor) -> Result<Pin, TrustError> {
        let state = self.first_write.state();
        let (all, seal) = self.authorities.unseal(&state);
        if seal == SealState::Locked {
            return Err(rejected(trust::LOCKED));
        }
        let [older, _] = all.as_slice() else {
            return Err(rejected("the last CA cannot be retired; run `kengerctl tls rotate` first"));
        };
        self.check_no_secret_rotation(seal, &self.reporter.trust().await)?;

        self.proposer.propose(self.put(&all[1..], &state)?, actor).await?;
        Ok(older.pin())
    }

    /// A write would seal with a secret that some member lacks, or that is being replaced for a reason.
    fn check_no_secret_rotation(
        &self,
        seal: SealState,
        reports: &BTreeMap<MemberId, Option<TrustReport>>,
    ) -> Result<(), TrustError> {
        let own = self.authorities.secret_id();
        let mut reports = reports.values().flatten();
        if seal == SealState::Earlier || reports.any(|it| it.secret != own || it.seal == SealState::Earlier) {
            return Err(rejected(
                "the peer secret is being rotated; finish that first, see `kengerctl tls status`",
            ));
        }
        Ok(())
    }

    fn put(&self, all: &[Arc<Authority>], seen: &State) -> Result<Command, TrustError> {
        let mut writes = vec![self.authorities.seal(all).map_err(rejected)?.put(seen).map_err(rejected)?];
        // The operator has given up on the secret that sealed the replaced CA.
        if self.authorities.unseal(seen).1 == SealState::Locked {
            writes.extend(self.authorities.vault(seen).discard_locked());
        }
        Ok(Command::write_resources(writes))
    }

    async fn maintain(&self) {
        let mut swept_version = 0;
        loop {
            let outcome = match self.authorities.seal_state() {
                SealState::Missing => self.create().await,
                SealState::Earlier => self.reseal().await,
                SealState::Current => self.sweep(&mut swept_version).await,
                SealState::Locked => {
                    tracing::error!(target: THROTTLED, "{}", trust::LOCKED);
                    Ok(())
                }
            };
            if let Err(error) = outcome {
                tracing::info!(target: THROTTLED, "the CA was not written; checking again: {error}");
            }

            // Writes wait for the CA from the moment at which the schema is raised.
            sleep(if self.authorities.is_pending() { FIRST_CHECK_INTERVAL } else { CHECK_INTERVAL }).await;
        }
    }

    async fn create(&self) -> Result<(), TrustError> {
        let state = self.first_write.state();
        if !self.first_write.is_held()
            && let Some(term) = self.reporter.leader.observer.lead()
            && trust::AuthorityRecord::read(&state).is_none()
        {
            let authority = Arc::new(Authority::generate().map_err(rejected)?);
            let pin = authority.pin();
            self.proposer.propose_here(self.put(&[authority], &state)?, Some(term)).await?;
            tracing::info!(%pin, "created the CA of the API");
        }
        Ok(())
    }

    /// Seals all keys with the current secret once every member has it. Any member does this, because the leader
    /// may lack the previous secret.
    async fn reseal(&self) -> Result<(), TrustError> {
        let own = self.authorities.secret_id();
        if !self.reporter.trust().await.values().all(|report| report.is_some_and(|it| it.secret == own)) {
            return Ok(());
        }

        // First, because a resealed CA tells the operator that the previous secret can go.
        self.reseal_keys().await?;
        let state = self.first_write.state();
        if let (all, SealState::Earlier) = self.authorities.unseal(&state) {
            self.proposer.propose(self.put(&all, &state)?, Actor::Leader).await?;
            tracing::info!("all members have the new peer secret; resealed the CA with it");
        }
        Ok(())
    }

    /// Reseals the keys that were written while the CA was being resealed.
    async fn sweep(&self, swept_version: &mut u64) -> Result<(), TrustError> {
        let version = self.first_write.state().resource_version::<SealedKey>();
        if self.authorities.has_earlier_secret() && version != *swept_version {
            self.reseal_keys().await?;
            *swept_version = version;
        }
        Ok(())
    }

    async fn reseal_keys(&self) -> Result<(), TrustError> {
        let batches = self.authorities.vault(&self.first_write.state()).reseal().map_err(rejected)?;
        for writes in batches {
            self.proposer.propose(Command::write_resources(writes), Actor::Leader).await?;
        }
        Ok(())
    }

    async fn publish(&self) {
        let first = async {
            while self.authorities.is_pending() {
                sleep(FIRST_CHECK_INTERVAL).await;
            }
        };
        let _ = timeout(READINESS_WAIT_MAX, first).await;

        let mut changes = self.authorities.subscribe();
        loop {
            let all = changes.borrow_and_update().clone();
            let directory = self.reporter.identity.directory().to_owned();
            let disk_io = self.reporter.leader.env.disk_io();
            let written = match all.is_empty() {
                true => Ok(()),
                false => disk_io.run(move |disk| trust::publish(disk, &directory, &all)).await,
            };
            self.is_ready.store(true, Ordering::Release);

            if let Err(error) = written {
                tracing::warn!(target: THROTTLED, "cannot write ca.pem and pin to the data directory: {error}");
                sleep(CHECK_INTERVAL).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

fn rejected(reason: impl std::fmt::Display) -> TrustError {
    TrustError::Rejected(reason.to_string())
}
