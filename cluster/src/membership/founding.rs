//! Keeps a member that has lost its data directory from running a second cluster.
//!
//! The settings of a founder do not name the members that joined later, so with an empty directory it cannot
//! ask them. They keep calling it, though, and prove the peer secret when they do.
//!
//! - A call before it has founded a cluster *claims* the directory. The member never founds a cluster with it,
//!   and the leader readmits it ([`super::readmission`]).
//! - A later call shows that its cluster is a *duplicate*. The member exits and does not start again.
//!
//! Both are recorded as files, because the callers may be unreachable after the next restart.

use std::path::Path;
use std::sync::Arc;

use kenger_types::ClusterId;
use tokio::sync::Mutex;

use crate::env::{Disk, Env};
use crate::error::StartError;
use crate::peer::LocalIdentity;
use crate::storage::files;

/// Holds the id of the cluster that has claimed the directory.
const CLAIMED_FILE: &str = "claimed";
/// Holds the instructions for the operator.
const DUPLICATE_FILE: &str = "duplicate-cluster";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    /// This process has neither founded a cluster nor been claimed.
    Open,
    Claimed,
    Founded,
}

/// Decides between founding a cluster and being claimed by one.
pub(crate) struct FoundingGuard {
    env: Env,
    identity: Arc<LocalIdentity>,
    /// Also locked while a file is written.
    decision: Mutex<Decision>,
}

impl FoundingGuard {
    /// Reads the decision of earlier starts. Blocks.
    ///
    /// # Errors
    /// The directory holds a duplicate cluster.
    pub(crate) fn open(env: Env, identity: Arc<LocalIdentity>) -> Result<Self, StartError> {
        let disk = &*env.disk_io().disk;
        check_not_duplicate(disk, identity.directory())?;

        let is_claimed = disk.exists(&identity.directory().join(CLAIMED_FILE));
        let decision = if is_claimed { Decision::Claimed } else { Decision::Open };
        Ok(Self { env, identity, decision: Mutex::new(decision) })
    }

    /// Decides to found a cluster. Returns false if the directory is claimed.
    pub(super) async fn try_found(&self) -> bool {
        let mut decision = self.decision.lock().await;
        if *decision == Decision::Claimed {
            return false;
        }
        *decision = Decision::Founded;
        true
    }

    /// Durably claims the directory for a running cluster.
    ///
    /// # Errors
    /// This member is already founding a cluster, or the file cannot be written.
    pub(crate) async fn claim(&self, by: ClusterId) -> Result<(), String> {
        let mut decision = self.decision.lock().await;
        match *decision {
            Decision::Founded => Err(format!("member {} is founding a cluster", self.identity.member())),
            Decision::Claimed => Ok(()),
            Decision::Open => {
                self.write(CLAIMED_FILE, &by.to_string()).await?;
                *decision = Decision::Claimed;
                Ok(())
            }
        }
    }

    pub(crate) async fn is_claimed(&self) -> bool {
        *self.decision.lock().await == Decision::Claimed
    }

    /// Records that the local cluster duplicates `original`, and returns the instructions for the operator.
    pub(crate) async fn mark_duplicate(&self, original: ClusterId) -> String {
        let me = self.identity.member();
        let instructions = format!(
            "member {me} founded a second cluster with an empty data directory, although it belongs to cluster \
             {original}. To rejoin, move {} away and start the member again; writes that it has accepted alone are not \
             carried over. If cluster {original} is obsolete instead, stop its members, delete the file \
             {DUPLICATE_FILE} in that directory, start this member, and run `kengerctl cluster replaces {original}`",
            self.identity.directory().display()
        );

        let _writing = self.decision.lock().await;
        if let Err(error) = self.write(DUPLICATE_FILE, &instructions).await {
            tracing::error!("{error}");
        }
        instructions
    }

    async fn write(&self, name: &'static str, line: &str) -> Result<(), String> {
        let directory = self.identity.directory().to_owned();
        let content = format!("{line}\n");
        let write = move |disk: &dyn Disk| files::replace_file(disk, &directory, name, content.as_bytes());
        let written = self.env.disk_io().run(write).await;
        written.map_err(|error| format!("cannot write the file {name} in the data directory: {error}"))
    }
}

/// Fails with the recorded instructions if the directory holds a duplicate cluster.
pub(crate) fn check_not_duplicate(disk: &dyn Disk, directory: &Path) -> Result<(), StartError> {
    let path = directory.join(DUPLICATE_FILE);
    if !disk.exists(&path) {
        return Ok(());
    }
    let reason = match disk.read(&path) {
        Ok(instructions) => String::from_utf8_lossy(&instructions).trim().to_owned(),
        Err(error) => format!("cannot read {DUPLICATE_FILE}: {error}"),
    };
    Err(StartError::data_dir(directory, reason))
}
