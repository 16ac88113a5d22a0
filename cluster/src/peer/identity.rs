//! Keeps the identity of this member in `identity.json` in its data directory.
//!
//! The file is written with the directory, and once more when the member joins its cluster. By its
//! incarnation, the other members notice a directory that was emptied or belongs to another member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use kenger_types::{ClusterId, Incarnation, MemberId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::MemberConfig;
use crate::env::{Disk, DiskIo, Env};
use crate::error::StartError;
use crate::raft_types::MemberNode;
use crate::storage::{files, has_store};

pub(crate) const IDENTITY_FILE: &str = "identity.json";
const FORMAT: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    format: u16,
    member_id: MemberId,
    incarnation: Incarnation,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<ClusterId>,
    engine: String,
}

/// The identity of a member, as it is sent to other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerIdentity {
    /// `None` before the member belongs to a cluster.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) member: MemberId,
    /// Random id of the data directory.
    pub(crate) incarnation: Incarnation,
}

/// The address of a member, and the data directory that it must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerAddress {
    pub(crate) member: MemberId,
    /// `host:port`.
    pub(crate) address: String,
    /// The data directory that the cluster knows. `None` for a probe.
    pub(crate) incarnation: Option<Incarnation>,
}

impl PeerAddress {
    /// Returns the address of a member of the replicated membership.
    pub(crate) fn of(id: u64, node: &MemberNode) -> Self {
        Self { member: MemberId(id), address: node.peer.clone(), incarnation: Some(node.incarnation) }
    }
}

/// The identity of this member. Only the cluster may be unknown at first.
#[derive(Debug)]
pub(crate) struct LocalIdentity {
    disk_io: DiskIo,
    directory: PathBuf,
    member: MemberId,
    incarnation: Incarnation,
    /// The content of the file. Locked while the file is written.
    stored: Mutex<Stored>,
    cluster: ArcSwapOption<ClusterId>,
}

impl LocalIdentity {
    /// Reads the identity file, or makes one in a directory that has none yet.
    ///
    /// # Errors
    /// The file is damaged, or belongs to another member or engine, or is missing beside a store.
    pub(crate) fn open(config: &MemberConfig, env: &Env) -> Result<Self, StartError> {
        let directory = config.data_dir.as_path();
        let disk_io = env.disk_io();
        let stored = match read(&*disk_io.disk, directory)? {
            // A member that was not added in time gets another id, because its first one may be taken meanwhile.
            Some(stored) if config.joins && stored.cluster_id.is_none() => {
                let renumbered = Stored { member_id: config.id, ..stored };
                write(&*disk_io.disk, directory, &renumbered)?;
                check(renumbered, config)?
            }
            Some(stored) => check(stored, config)?,
            None => make(config, env)?,
        };
        Ok(Self {
            disk_io: disk_io.clone(),
            directory: directory.to_owned(),
            member: stored.member_id,
            incarnation: stored.incarnation,
            cluster: ArcSwapOption::from_pointee(stored.cluster_id),
            stored: Mutex::new(stored),
        })
    }

    pub(crate) fn peer_identity(&self) -> PeerIdentity {
        PeerIdentity { cluster: self.cluster(), member: self.member, incarnation: self.incarnation }
    }

    pub(crate) const fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.load().as_deref().copied()
    }

    /// Joins `cluster`. The file is durable when this returns.
    ///
    /// # Errors
    /// The member belongs to another cluster, or the file could not be written.
    pub(crate) async fn adopt(self: &Arc<Self>, cluster: ClusterId) -> Result<(), StartError> {
        let identity = Arc::clone(self);
        let adopted = self.disk_io.run(move |_| Ok(identity.adopt_and_wait(cluster))).await;
        adopted.map_err(|error| StartError::Identity(error.to_string()))?
    }

    fn adopt_and_wait(&self, cluster: ClusterId) -> Result<(), StartError> {
        let mut stored = self.stored.lock();
        match stored.cluster_id {
            Some(known) if known == cluster => return Ok(()),
            Some(known) => {
                return Err(StartError::Identity(format!(
                    "member {} belongs to cluster {known} and cannot join cluster {cluster}",
                    self.member
                )));
            }
            None => {}
        }
        let next = Stored { cluster_id: Some(cluster), ..stored.clone() };
        write(&*self.disk_io.disk, &self.directory, &next)?;
        *stored = next;
        self.cluster.store(Some(cluster.into()));
        Ok(())
    }
}

/// Returns the identity of the member to which a data directory belongs, if one has used it.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub(crate) fn stored_identity(env: &Env, directory: &Path) -> Result<Option<PeerIdentity>, StartError> {
    let stored = read(&*env.disk_io().disk, directory)?;
    Ok(stored.map(|Stored { member_id, incarnation, cluster_id, .. }| PeerIdentity {
        cluster: cluster_id,
        member: member_id,
        incarnation,
    }))
}

fn make(config: &MemberConfig, env: &Env) -> Result<Stored, StartError> {
    let directory = config.data_dir.as_path();
    let disk = &*env.disk_io().disk;
    if has_store(disk, directory) {
        let reason = format!(
            "there is a store but no {IDENTITY_FILE}, so it may belong to another member. Put the file back, or start \
             with an empty directory and run `kengerctl member replace {}`",
            config.id
        );
        return Err(StartError::data_dir(directory, reason));
    }
    files::create_directory(disk, directory).map_err(|error| {
        StartError::data_dir(directory, format!("{error}; check that it can be written to"))
    })?;
    let stored = Stored {
        format: FORMAT,
        member_id: config.id,
        incarnation: Incarnation(env.random_u128()),
        cluster_id: None,
        engine: config.store.name().to_owned(),
    };
    write(disk, directory, &stored)?;
    Ok(stored)
}

fn check(stored: Stored, config: &MemberConfig) -> Result<Stored, StartError> {
    let refuse = |reason: String| Err(StartError::data_dir(&config.data_dir, reason));
    if stored.member_id != config.id {
        let (found, wanted) = (stored.member_id, config.id);
        return refuse(format!(
            "it is member {found}'s, not member {wanted}'s; each member has its own directory"
        ));
    }
    let wanted = config.store.name();
    if stored.engine != wanted {
        let made = &stored.engine;
        return refuse(format!("it was made by the engine {made}, not {wanted}; start with --store {made}"));
    }
    Ok(stored)
}

fn read(disk: &dyn Disk, directory: &Path) -> Result<Option<Stored>, StartError> {
    let bytes = match disk.read(&directory.join(IDENTITY_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(StartError::data_dir(directory, format!("{IDENTITY_FILE} cannot be read: {error}")));
        }
    };
    files::check_format(IDENTITY_FILE, &bytes, FORMAT)
        .map_err(|reason| StartError::data_dir(directory, reason))?;
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        let reason = format!(
            "{IDENTITY_FILE} is corrupt ({error}). Restore a copy of it, or start with an empty directory and run \
             `kengerctl member replace` with this member's id"
        );
        StartError::data_dir(directory, reason)
    })
}

fn write(disk: &dyn Disk, directory: &Path, stored: &Stored) -> Result<(), StartError> {
    serde_json::to_vec_pretty(stored)
        .map_err(io::Error::from)
        .and_then(|bytes| files::replace_file(disk, directory, IDENTITY_FILE, &bytes))
        .map_err(|error| {
            StartError::data_dir(directory, format!("{IDENTITY_FILE} could not be written: {error}"))
        })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kenger_types::{ClusterId, MemberId};

    use super::{IDENTITY_FILE, LocalIdentity};
    use crate::config::{Compaction, Founding, LeaseTimes, MemberConfig, StaticMember, StoreKind, Timing};
    use crate::env::Env;

    fn config(directory: &tempfile::TempDir) -> MemberConfig {
        let id = MemberId(1);
        MemberConfig {
            id,
            members: vec![StaticMember { id, peer: "192.0.2.1:5001".into(), api: "192.0.2.1:5000".into() }],
            joins: false,
            founding: Founding::Immediately,
            bound_api: None,
            data_dir: directory.path().join("data"),
            store: StoreKind::Redb,
            peer_secret: crate::PeerSecret::new(b"secret"),
            previous_peer_secret: None,
            timing: Timing::default(),
            compaction: Compaction::default(),
            lease: LeaseTimes::default(),
            feed_ring_revisions: 16,
        }
    }

    #[test]
    fn the_identity_survives_restarts_and_joins_one_cluster_only() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&directory);
        let first = LocalIdentity::open(&config, &Env::system()).unwrap();
        assert_eq!(first.cluster(), None);
        first.adopt_and_wait(ClusterId(7)).unwrap();
        first.adopt_and_wait(ClusterId(7)).unwrap();
        assert!(first.adopt_and_wait(ClusterId(8)).is_err());
        let second = LocalIdentity::open(&config, &Env::system()).unwrap();
        assert_eq!(second.peer_identity(), first.peer_identity());
        assert_eq!(second.cluster(), Some(ClusterId(7)));
    }

    #[test]
    fn an_emptied_directory_gets_another_incarnation() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&directory);
        let first = LocalIdentity::open(&config, &Env::system()).unwrap().incarnation();
        fs::remove_dir_all(&config.data_dir).unwrap();
        let second = LocalIdentity::open(&config, &Env::system()).unwrap().incarnation();
        assert_ne!(first, second);
    }

    #[test]
    fn a_damaged_identity_file_or_that_of_another_member_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&directory);
        LocalIdentity::open(&config, &Env::system()).unwrap();
        let path = config.data_dir.join(IDENTITY_FILE);
        let whole = fs::read(&path).unwrap();
        for length in [0, 1, whole.len() / 2, whole.len() - 1] {
            fs::write(&path, &whole[..length]).unwrap();
            let error = LocalIdentity::open(&config, &Env::system()).unwrap_err().to_string();
            assert!(error.contains("corrupt"), "{length} bytes: {error}");
        }
        fs::write(&path, &whole).unwrap();
        let other = MemberConfig { id: MemberId(2), ..config.clone() };
        let error = LocalIdentity::open(&other, &Env::system()).unwrap_err().to_string();
        assert!(error.contains("member 1's, not member 2's"), "{error}");
        let other = MemberConfig { store: StoreKind::Sled, ..config };
        let error = LocalIdentity::open(&other, &Env::system()).unwrap_err().to_string();
        assert!(error.contains("redb"), "{error}");
    }
}
