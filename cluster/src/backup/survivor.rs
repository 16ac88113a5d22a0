//! Saves the state of a member whose cluster has lost its majority for good.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::{BoxFuture, join_all};
use kenger_state::State;
use kenger_types::{ClusterId, MemberId};

use super::file::{Backup, BackupHead};
use super::seed::Seed;
use super::stored_member::StoredMember;
use super::succession::begin_recovery;
use crate::config::MemberConfig;
use crate::env::Env;
use crate::error::StartError;
use crate::peer::{self, PeerAddress, PeerIdentity};
use crate::raft_types::LogId;
use crate::storage::lock;

/// The last entry in the log of a member. Of two members, the one with the larger value has more of the writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastEntry(Option<LogId>);

impl fmt::Display for LastEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("none"),
            Some(last) => write!(f, "term {}, index {}", last.committed_leader_id().term, last.index()),
        }
    }
}

/// Everything that a member knows which does not run.
pub struct Survivor {
    env: Env,
    data_dir: PathBuf,
    pub member: MemberId,
    pub cluster: ClusterId,
    pub last: LastEntry,
    /// The time of the last write in the log, in milliseconds since 1970.
    pub last_write_at_ms: Option<u64>,
    /// This member and the running ones are a majority.
    pub has_majority: bool,
    /// The other members: these run with the data directory that this one knows, and the `lost` ones do not.
    pub running: Vec<MemberId>,
    pub lost: Vec<MemberId>,
    state: State,
}

impl Survivor {
    /// Completes an earlier [`Survivor::recover`] that was interrupted. Returns false if there was none. Blocks.
    ///
    /// # Errors
    /// The directory cannot be written to.
    pub fn complete_recovery(env: &Env, data_dir: &Path) -> Result<bool, StartError> {
        let disk = &*env.disk_io().disk;
        if !Seed::Recovered.is_interrupted(disk, data_dir) {
            return Ok(false);
        }
        let _lock = lock(disk, data_dir)?;
        Seed::Recovered.put_into_use(disk, data_dir).map_err(|error| unusable(data_dir, &error))?;
        Ok(true)
    }

    /// Reads a data directory, and asks the other members whether they run.
    ///
    /// # Errors
    /// The directory is in use or damaged, or belongs to no cluster.
    pub fn read(env: Env, config: &MemberConfig) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let data_dir = config.data_dir.clone();
            let Some(stored) = StoredMember::read(&env, &data_dir, config.store).await? else {
                return Err(StartError::data_dir(&data_dir, "it does not belong to a member"));
            };
            let StoredMember { identity, membership, last, last_write_at_ms, state } = stored;
            let Some(cluster) = identity.cluster else {
                return Err(StartError::data_dir(&data_dir, "its member has not joined a cluster yet"));
            };
            let others = membership.nodes().filter(|(id, _)| **id != identity.member.0);
            let others: Vec<_> = others.map(|(id, node)| PeerAddress::of(*id, node)).collect();
            let asked = others.iter().map(|other| peer::probe(&env, config, identity, other));
            let answers = join_all(asked).await;
            if let Some(by) =
                answers.iter().filter_map(|answer| answer.as_ref().err()).find_map(peer::replaced_by)
            {
                let reason =
                    format!("cluster {by} has replaced the cluster of this member already, and runs");
                return Err(StartError::data_dir(&data_dir, reason));
            }
            let runs = |answer: io::Result<PeerIdentity>| {
                answer.is_ok_and(|found| found.cluster == identity.cluster)
            };
            let (running, lost): (Vec<_>, Vec<_>) = others
                .iter()
                .map(|other| other.member)
                .zip(answers.into_iter().map(runs))
                .partition(|(_, runs)| *runs);
            let voters: Vec<_> = membership.voter_ids().map(MemberId).collect();
            let is_there = |id: &&MemberId| **id == identity.member || running.contains(&(**id, true));
            let has_majority = voters.iter().filter(is_there).count() > voters.len() / 2;
            let ids = |members: Vec<(MemberId, bool)>| members.into_iter().map(|(id, _)| id).collect();
            Ok(Self {
                env,
                data_dir,
                member: identity.member,
                cluster,
                last: LastEntry(last),
                last_write_at_ms,
                has_majority,
                running: ids(running),
                lost: ids(lost),
                state,
            })
        })
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Makes the member found a new cluster with this state when it is started the next time. Its old data is kept in a
    /// folder of the data directory, whose path is returned. Blocks.
    ///
    /// # Errors
    /// The directory cannot be written to.
    pub fn recover(self) -> Result<Option<PathBuf>, StartError> {
        let Self { env, data_dir, member, cluster, mut state, .. } = self;
        let disk = &*env.disk_io().disk;
        let _lock = lock(disk, &data_dir)?;
        begin_recovery(&mut state, cluster, env.unix_ms())
            .map_err(|error| StartError::Store(error.to_string()))?;
        let backup = Backup::new(BackupHead::new(&env, cluster, member), state.into());
        let placed = Seed::Recovered.place(disk, &data_dir, &backup);
        placed.map_err(|error| unusable(&data_dir, &error))
    }
}

fn unusable(data_dir: &Path, error: &io::Error) -> StartError {
    StartError::data_dir(data_dir, error.to_string())
}
