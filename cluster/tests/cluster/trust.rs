//! The cluster's CA through changes of the peer secret, restores and its own rotation.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use kenger_cluster::backup::{BackupFile, restore};
use kenger_cluster::state::{Actor, Command};
use kenger_cluster::{
    AppSettings, CertificateError, Env, Inheritance, JoinClient, Member, MemberConfig, PeerSecret, StoreKind,
    certificates, doctor, inheritance,
};
use kenger_testkit::Poller;
use kenger_types::certificate::{CertificateAdd, CertificateState, Fingerprint};
use kenger_types::trust::Pin;
use tokio::time::sleep;

use crate::harness::{
    Cluster, PATIENCE, barrier, eventually, name, ports, propose_until_committed, register_until_committed,
    secret,
};

/// Waits until all running members are ready, and returns their common pin.
async fn pin(cluster: &Cluster) -> Option<Pin> {
    let mut pins = BTreeSet::new();
    for member in cluster.members() {
        eventually("the member is ready", || member.is_ready()).await;
        barrier(member).await;
        pins.insert(member.pin());
    }
    assert_eq!(pins.len(), 1, "{pins:?}");
    pins.pop_first().flatten()
}

/// Uploads a certificate under this name.
async fn upload(member: &Member, name: &str) -> Result<Fingerprint, CertificateError> {
    let mut request =
        CertificateAdd::new(include_str!("../../../sdk/internal/tls/tests/shop.test.pem").to_owned());
    request.name = name.parse().ok();
    barrier(member).await;
    Ok(member.add_certificate(&request, Actor::Leader).await?.1.certificate.fingerprint)
}

/// Panics if the member cannot unseal one of the uploads.
fn has_key(member: &Member, fingerprint: Fingerprint) -> bool {
    !member.certificate_keys(&[fingerprint]).unwrap().is_empty()
}

fn set_secrets(config: &mut MemberConfig, current: u8, previous: Option<u8>) {
    config.peer_secret = secret(current);
    config.previous_peer_secret = previous.map(secret);
}

async fn restart(cluster: &mut Cluster, id: u64, current: u8, previous: Option<u8>) {
    cluster.stop(id).await;
    set_secrets(cluster.config(id), current, previous);
    barrier(&cluster.start(id).await.unwrap()).await;
}

/// Waits until a member reports a warning with this text.
async fn warns(cluster: &Cluster, id: u64, text: &str) {
    let has_warning =
        async || cluster.member(id).trust_warnings().await.iter().any(|warning| warning.contains(text));
    Poller::new(PATIENCE).every_ms(20).until(text, has_warning).await;
}

/// Restarts a member while another one takes writes, whose ports are added to `written`.
async fn restart_under_writes(
    cluster: &mut Cluster,
    id: u64,
    previous: Option<u8>,
    written: &mut BTreeSet<u16>,
) {
    let other = cluster.member(id % 3 + 1).clone();
    let writing = async {
        for port in written.last().map_or(1, |last| last + 1)..=u16::MAX {
            register_until_committed(&other, port.into()).await;
            written.insert(port);
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = writing => panic!("the restart does not end"),
        () = restart(cluster, id, 2, previous) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_rotates_under_writes_and_the_old_one_is_rejected_everywhere() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let before = Some(pin(&cluster).await.unwrap());
    // More than one batch of the resealing.
    for number in 0..20 {
        upload(cluster.member(1), &format!("before-{number}")).await.unwrap();
    }
    let old = cluster.config(2).clone();
    let mut written = BTreeSet::new();

    for id in [1, 2] {
        restart_under_writes(&mut cluster, id, Some(1), &mut written).await;
        assert_eq!(pin(&cluster).await, before);
    }
    let fingerprint = upload(cluster.member(1), "during").await.unwrap();
    barrier(cluster.member(1)).await;
    let state = cluster.member(1).state();
    let ns = &state.namespaces().next().unwrap().name;
    let settings = AppSettings::from([("v1".parse().unwrap(), [("KEY".to_owned(), "1".to_owned())].into())]);
    let mut write = cluster.member(1).app_settings_write(&state, ns, &settings).unwrap();
    write.if_revision = None;
    propose_until_committed(cluster.member(1), Command::write_resources([write])).await;
    let early = cluster.member(1).rotate_api_authority(Actor::Leader, false).await.unwrap_err();
    assert!(early.to_string().contains("being rotated"), "{early}");

    // A member that is down may come back with the old secret only.
    cluster.stop(3).await;
    warns(&cluster, 1, "in progress").await;
    cluster.start(3).await.unwrap();
    assert_eq!(pin(&cluster).await, before);
    assert!(has_key(cluster.member(3), fingerprint));

    restart_under_writes(&mut cluster, 3, Some(1), &mut written).await;
    warns(&cluster, 1, "is finished").await;
    for id in 1..=3 {
        restart_under_writes(&mut cluster, id, None, &mut written).await;
        assert_eq!(pin(&cluster).await, before);
    }
    assert_eq!(cluster.member(1).trust_warnings().await, [""; 0]);
    assert!(cluster.members().all(|member| has_key(member, fingerprint)));
    assert!(cluster.members().all(|member| member.app_settings(&member.state(), ns) == settings));
    assert!(!written.is_empty() && cluster.members().all(|member| ports(member).is_superset(&written)));

    let env = cluster.env(2);
    let as_peer = doctor::ask_member(&env, &old, &old.members[0]).await.unwrap_err();
    let as_joiner = JoinClient::new(&env, &old).unwrap().describe(&name(1)).await.unwrap_err();
    for error in [as_peer, as_joiner.to_string()] {
        assert!(error.contains("does not know the peer secret"), "{error}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_all_secrets_change_at_once_writes_continue_and_one_member_can_unlock_the_ca() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let before = Some(pin(&cluster).await.unwrap());
    cluster.stop_all().await;
    (1..=3).for_each(|id| set_secrets(cluster.config(id), 2, None));
    cluster.start_all().await;

    register_until_committed(cluster.member(1), 8_001).await;
    assert_eq!(pin(&cluster).await, None);
    warns(&cluster, 1, "sealed with another peer secret").await;

    let follower = cluster.agreed().await % 3 + 1;
    restart(&mut cluster, follower, 2, Some(1)).await;
    warns(&cluster, 1, "is finished").await;
    assert_eq!(pin(&cluster).await, before);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_of_the_built_in_secret_is_replaced_only_by_force_while_a_member_is_down() {
    let insecure = |config: &mut MemberConfig| config.peer_secret = PeerSecret::insecure();
    let mut cluster = Cluster::started_with(3, StoreKind::Redb, insecure).await;
    pin(&cluster).await.unwrap();
    assert!(upload(cluster.member(1), "shop").await.unwrap_err().to_string().contains("placeholder"));
    cluster.stop_all().await;
    for id in 1..=2 {
        set_secrets(cluster.config(id), 2, None);
        cluster.start(id).await.unwrap();
    }
    assert_eq!(pin(&cluster).await, None);
    warns(&cluster, 1, "`--insecure-no-auth`, run `kengerctl tls rotate`").await;

    let error = cluster.member(1).rotate_api_authority(Actor::Leader, false).await.unwrap_err();
    assert!(error.to_string().contains("does not respond"), "{error}");
    let new = cluster.member(1).rotate_api_authority(Actor::Leader, true).await.unwrap();
    assert_eq!(pin(&cluster).await, Some(new));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_secret_keeps_the_pin_across_restarts_and_when_one_is_configured() {
    let generate = |config: &mut MemberConfig| config.peer_secret = PeerSecret::generate(&Env::system());
    let mut cluster = Cluster::started_with(1, StoreKind::Redb, generate).await;
    let before = Some(pin(&cluster).await.unwrap());
    let directory = cluster.config(1).data_dir.clone();
    let mode = |name| fs::metadata(directory.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["generated-secret", "pin", "ca.pem"].map(mode), [0o600, 0o644, 0o644]);

    cluster.stop(1).await;
    generate(cluster.config(1));
    cluster.start(1).await.unwrap();
    assert_eq!(pin(&cluster).await, before);

    restart(&mut cluster, 1, 1, None).await;
    let elsewhere = MemberConfig { data_dir: directory.join("empty"), ..cluster.config(1).clone() };
    eventually("the configured secret alone opens the CA", || {
        inheritance(&Env::system(), &elsewhere, &cluster.member(1).state()).unwrap() != Inheritance::Replaced
    })
    .await;
    assert_eq!(pin(&cluster).await, before);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_pin_if_it_has_the_secret_and_the_data_in_any_case() {
    let mut cluster = Cluster::started(1, StoreKind::Redb).await;
    register_until_committed(cluster.member(1), 8_001).await;
    let before = cluster.member(1).pin().expect("the CA precedes the first write");
    let fingerprint = upload(cluster.member(1), "shop").await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    cluster.member(1).backup().unwrap().write_to(&mut &file).unwrap();

    let env = Env::system();
    let kept = || Inheritance::Kept(vec![before]);
    for (current, previous, expected) in
        [(1, None, kept()), (2, Some(1), kept()), (2, None, Inheritance::Replaced)]
    {
        cluster.stop(1).await;
        let config = cluster.config(1);
        set_secrets(config, current, previous);
        let backup = BackupFile::read(&env, file.path()).unwrap();
        assert_eq!(inheritance(&env, config, backup.state()).unwrap(), expected);
        restore(&env, backup, &config.data_dir, config.store).await.unwrap();

        cluster.start(1).await.unwrap();
        assert_eq!(pin(&cluster).await.unwrap() == before, expected == kept());
        assert_eq!(ports(cluster.member(1)), [8_001].into());

        let member = cluster.member(1);
        let listed = certificates::list(&member.state(), &[], member.wall_clock());
        assert_eq!(has_key(member, fingerprint), expected == kept());
        assert_eq!(listed.certificates[0].state == CertificateState::Failing, expected != kept());
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_is_rotated_and_retired_and_a_locked_one_is_replaced_on_request() {
    let mut cluster = Cluster::started(1, StoreKind::Redb).await;
    let first = pin(&cluster).await.unwrap();
    let member = cluster.member(1).clone();
    let file = cluster.config(1).data_dir.join("pin");
    let published = || fs::read_to_string(&file).unwrap();
    assert_eq!(published(), format!("{first}\n"));
    assert!(member.retire_api_authority(Actor::Leader).await.unwrap_err().to_string().contains("last CA"));

    let second = member.rotate_api_authority(Actor::Leader, false).await.unwrap();
    eventually("both pins are published", || published() == format!("{second}\n{first}\n")).await;
    assert!(
        member.rotate_api_authority(Actor::Leader, false).await.unwrap_err().to_string().contains("two CAs")
    );
    assert_eq!(member.retire_api_authority(Actor::Leader).await.unwrap(), first);
    eventually("the old pin is gone", || published() == format!("{second}\n")).await;

    let fingerprint = upload(cluster.member(1), "shop").await.unwrap();
    restart(&mut cluster, 1, 2, None).await;
    assert_eq!(pin(&cluster).await, None);
    assert!(cluster.member(1).certificate_keys(&[fingerprint]).is_err());
    let third = cluster.member(1).rotate_api_authority(Actor::Leader, false).await.unwrap();
    eventually("only the new pin is published", || published() == format!("{third}\n")).await;
    assert!(!has_key(cluster.member(1), fingerprint));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_empty_nor_a_restarted_member_responds_in_plaintext() {
    let mut empty = Cluster::configured(3, StoreKind::Redb);
    empty.start(1).await.unwrap();
    let mut restarted = Cluster::started(1, StoreKind::Redb).await;
    pin(&restarted).await.unwrap();
    restarted.stop(1).await;
    restarted.start(1).await.unwrap();

    let caller = empty.config(2).clone();
    for mut cluster in [empty, restarted] {
        let ask = async |env| doctor::ask_member(&env, &caller, &caller.members[0]).await;
        ask(cluster.env(2).without_tls()).await.unwrap_err();
        ask(cluster.env(2)).await.unwrap();
        cluster.stop_all().await;
    }
}
