//! Clusters that begin with the state of another one.

use std::collections::BTreeSet;

use kenger_cluster::backup::{BackupFile, Survivor, restore};
use kenger_cluster::{Env, FatalError, Member, MemberChange, StoreKind};
use kenger_state::{Command, ResourceWrite};
use kenger_types::policy::Policy;
use kenger_types::{ClusterId, MemberId, Revision};
use tokio::time::timeout;

use crate::harness::{
    Cluster, PATIENCE, barrier, change_members, eventually, name, ports, propose_until_committed,
    register_until_committed,
};

/// Returns the cluster and the revision of a member.
fn history(member: &Member) -> (ClusterId, Revision) {
    (member.cluster_id().unwrap(), member.state().revision())
}

/// Checks that a member follows a new cluster that has replaced the earlier one.
fn assert_replaces(member: &Member, (cluster, revision): (ClusterId, Revision)) {
    let state = member.state();
    assert_ne!(member.cluster_id(), Some(cluster));
    assert_eq!(state.replaced_clusters(), [cluster]);
    assert!(state.revision() > revision, "{} is not after {revision}", state.revision());
}

/// Waits until a member of a replaced cluster ends, and returns the reason.
async fn refused(member: &Member) -> String {
    match timeout(PATIENCE, member.failed()).await.expect("the member ends") {
        FatalError::DataDir(reason) => reason,
        FatalError::Other(reason) => panic!("not because of its data directory: {reason}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_becomes_the_first_state_of_a_new_cluster() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_until_committed(cluster.member(3), 8_001).await;
    let writes = vec![ResourceWrite::put("shop", &Policy::default()).unwrap()];
    propose_until_committed(cluster.member(3), Command::WriteResources { writes, create_namespaces: true })
        .await;
    barrier(cluster.member(2)).await;
    let backup = cluster.member(2).backup().unwrap();
    let policy = cluster.member(2).state().resource::<Policy>("shop").unwrap();
    // Written after the backup.
    register_until_committed(cluster.member(3), 8_002).await;
    barrier(cluster.member(2)).await;
    let earlier = history(cluster.member(2));
    cluster.stop_all().await;

    let file = tempfile::NamedTempFile::new().unwrap();
    backup.write_to(&mut &file).unwrap();
    let env = Env::system();
    let backup = BackupFile::read(&env, file.path()).unwrap();
    let first = cluster.config(1).data_dir.clone();
    let moved = restore(&env, backup, &first, StoreKind::Redb).await.unwrap().unwrap();
    assert!(moved.join("identity.json").exists());
    // While others have the old data, the new cluster does not start, and this member does not join theirs.
    cluster.start_all().await;
    cluster.agreed_among(&[2, 3]).await;
    assert_eq!(cluster.member(1).leadership().leader, None);
    eventually("the operator is informed", || {
        cluster.member(1).waits_for_operator().is_some_and(|waits| waits.contains("another cluster (2, 3)"))
    })
    .await;
    for id in [2, 3] {
        cluster.stop(id).await;
        cluster.config(id).data_dir.push("new");
        cluster.start(id).await.unwrap();
    }
    cluster.agreed().await;
    for member in cluster.members() {
        barrier(member).await;
        assert_replaces(member, earlier);
        assert_eq!(ports(member), BTreeSet::from([8_001]));
        assert_eq!(member.state().resource("shop").as_ref(), Some(&policy));
    }
    register_until_committed(cluster.member(2), 8_003).await;
    // The backup is not used a second time.
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.agreed().await;
    for member in cluster.members() {
        barrier(member).await;
        assert_eq!(ports(member), BTreeSet::from([8_001, 8_003]));
    }
    let second = history(cluster.member(1)).0;
    cluster.stop_all().await;

    // Restored once more, the same backup also replaces the cluster that was made from it. The operator corrects the command.
    for _ in 0..2 {
        let backup = BackupFile::read(&env, file.path()).unwrap();
        restore(&env, backup, &first, StoreKind::Redb).await.unwrap();
    }
    for id in [2, 3] {
        cluster.config(id).data_dir.push("newer");
    }
    cluster.start_all().await;
    cluster.agreed().await;
    barrier(cluster.member(1)).await;
    assert_eq!(cluster.member(1).state().replaced_clusters(), [second, earlier.0]);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_begins_a_new_cluster_with_all_that_it_knows() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    for port in 8_001..=8_003 {
        register_until_committed(cluster.member(1), port).await;
    }
    barrier(cluster.member(3)).await;
    let earlier = history(cluster.member(3));
    cluster.stop(3).await;
    // Two of three run, so nothing is lost.
    let env = cluster.env(3);
    assert!(Survivor::read(env.clone(), cluster.config(3)).await.unwrap().has_majority);
    cluster.stop_all().await;

    let survivor = Survivor::read(env, cluster.config(3)).await.unwrap();
    assert!(!survivor.has_majority);
    assert_eq!(survivor.lost, [MemberId(1), MemberId(2)]);
    assert!(survivor.last_write_at_ms.is_some());
    survivor.recover().unwrap().unwrap();
    cluster.start(3).await.unwrap();
    eventually("the survivor leads", || cluster.member(3).leadership().is_leader).await;
    barrier(cluster.member(3)).await;
    assert_replaces(cluster.member(3), earlier);
    assert_eq!(ports(cluster.member(3)), BTreeSet::from([8_001, 8_002, 8_003]));

    // The two others were a majority of the old cluster. They must not continue it.
    for id in [1, 2] {
        let survivor = Survivor::read(cluster.env(id), cluster.config(id)).await;
        let reason = survivor.err().unwrap().to_string();
        assert!(reason.contains("has replaced the cluster"), "{reason}");
        let member = cluster.start(id).await.unwrap();
        let reason = refused(&member).await;
        assert!(reason.contains("has replaced the cluster"), "{reason}");
        cluster.stop(id).await;
    }
    // With an empty directory, they can be added to the new cluster.
    for id in [1, 2] {
        cluster.config(id).data_dir.push("new");
        let member = cluster.start(id).await.unwrap();
        let add = MemberChange::Add { id: MemberId(id), peer: name(id), learner: false };
        change_members(cluster.member(3), &add).await;
        barrier(&member).await;
        assert_eq!(ports(&member).len(), 3);
    }

    // The log and the snapshots begin with member 3 alone. When it receives them again, it must not elect itself.
    register_until_committed(cluster.member(1), 8_004).await;
    cluster.stop(3).await;
    cluster.config(3).data_dir.push("new");
    cluster.start(3).await.unwrap();
    eventually("member 3 waits", || cluster.member(3).waits_for_operator().is_some()).await;
    change_members(cluster.member(1), &MemberChange::Replace { id: MemberId(3), peer: None }).await;
    for member in cluster.members() {
        barrier(member).await;
        assert_eq!(ports(member).len(), 4);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_changes_its_engine_by_a_restore() {
    let mut cluster = Cluster::started(1, StoreKind::Sled).await;
    let data_dir = cluster.config(1).data_dir.clone();
    let env = Env::system();
    register_until_committed(cluster.member(1), 8_001).await;

    for (store, folder) in [(StoreKind::Redb, "redb"), (StoreKind::Sled, "sled")] {
        let file = tempfile::NamedTempFile::new().unwrap();
        cluster.member(1).backup().unwrap().write_to(&mut &file).unwrap();
        cluster.stop_all().await;

        cluster.config(1).store = store;
        let backup = BackupFile::read(&env, file.path()).unwrap();
        restore(&env, backup, &data_dir, store).await.unwrap();
        cluster.start_all().await;
        cluster.agreed().await;

        barrier(cluster.member(1)).await;
        assert_eq!(ports(cluster.member(1)), BTreeSet::from([8_001]));
        assert!(data_dir.join(folder).exists());
    }
    cluster.stop_all().await;
}
