//! The part of a [`Member`]'s interface that takes backups: on request, regularly, and after the loss of its data directory.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_types::problem::{Problem, Subject};
use kenger_types::{MemberId, Revision, reason};

use super::Member;
use crate::backup::{Backup, BackupHead, Schedule};
use crate::secret::PeerSecret;

/// A failed backup is listed for this time. It is retried every ten seconds.
const BACKUP_FAILURE_LASTS: Duration = Duration::from_secs(30);

/// What remains of a member whose data directory was deleted, moved or replaced while it ran.
pub struct DirectoryLoss {
    /// Names the file, and what happened to it.
    pub reason: String,
    pub member: MemberId,
    /// The applied state. `None` if the member has none yet.
    pub backup: Option<Backup>,
    /// True if no other member can continue the cluster.
    pub is_only_voter: bool,
    /// Seals the CA in the backup, and was stored only in the directory. `None` if a secret is configured.
    pub generated_secret: Option<PeerSecret>,
}

impl Member {
    /// Returns the current state for a backup. It is linearizable only after a [`Member::read_barrier`]. `None` before the
    /// first start of the cluster.
    pub fn backup(&self) -> Option<Backup> {
        let head = BackupHead::new(&self.parts().leader.env, self.cluster_id()?, self.id());
        Some(Backup::new(head, self.state()))
    }

    /// Checks whether the data directory is lost. If so, the member accepts no more work, and the result has every
    /// write that it has acknowledged as the only voter. Call it before the process exits.
    pub fn directory_loss(&self) -> BoxFuture<'_, Option<DirectoryLoss>> {
        Box::pin(async move {
            let parts = self.parts();
            let reason = parts.lost_file().await?;

            parts.stopping().cancel();
            self.0.has_lost_directory.store(true, Ordering::SeqCst);

            let secret = parts.replica.authorities.secret();
            Some(DirectoryLoss {
                reason,
                member: self.id(),
                backup: self.backup().filter(|backup| backup.revision() > Revision(0)),
                is_only_voter: parts.reporter.voters() == [self.id()],
                generated_secret: parts.config.peer_secret.is_generated().then(|| secret.clone()),
            })
        })
    }

    /// Writes regular backups as long as it is polled.
    pub fn write_backups<'a>(&'a self, schedule: &'a Schedule) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.0.backup_interval.get_or_init(|| schedule.interval);

            // A restarted member first applies its log again.
            let take = || self.is_ready().then(|| self.backup()).flatten();
            let written = |outcome| match outcome {
                Ok(at_ms) => self.0.last_backup_ms.store(at_ms, Ordering::Relaxed),
                Err(error) => {
                    let failing = reason::backup_failing(self.id().0, error);
                    let problem =
                        Problem::new(Subject::Member, self.id(), failing, reason::check_backup_dir());
                    self.raise_problem(problem, BACKUP_FAILURE_LASTS);
                }
            };
            schedule.run(&self.parts().leader.env, self.id(), take, written).await;
        })
    }
}
