//! Rollouts and joins work while gateways or members still run an earlier release.
//!
//! The rollouts work with any release since 0.3. The join needs release 0.3, the last one whose members talk in plaintext.

use std::path::PathBuf;
use std::time::Duration;

use jepsen_tests::harness::{
    Api, Capture, Cluster, Settings, eventually, kenger, old_kenger, skip, within_namespaces,
};
use jepsen_tests::releases::rollbacks::{self, Release, Setup};
use kenger_types::api::path;
use kenger_types::rollout::RolloutState;
use kenger_types::{ErrorCode, Metadata};
use serde_json::Value;

use crate::encryption::{NODE_HOST, Traffic, members_token, reveals};
use crate::node_address;

const NO_OLD_BIN: &str = "KENGER_OLD_BIN is not set; `cargo xtask test --all` builds the earlier releases";
/// Latency says nothing on a busy machine, so the warm-up never ends.
const FLAGS: [&str; 4] = ["--steps=40,100", "--step-time=2s", "--bake-time=2s", "--warm-up=1h"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// `programs` gets the old `kenger`, and returns those of the members and of the gateways.
async fn assert_verdicts(programs: impl FnOnce(PathBuf) -> (PathBuf, Vec<PathBuf>)) {
    let Some(old) = old_kenger() else {
        return skip("rollouts with an earlier release", NO_OLD_BIN);
    };
    let (members, gateways) = programs(old);
    let setup = Setup { members, gateways, ..Setup::new(&FLAGS, TIMEOUT) };
    let releases = [Release { rate: 150, failing: 0 }, Release { rate: 50, failing: 100 }];

    let outcomes = rollbacks::measure(&setup, &releases, |_, _| ()).await.unwrap();

    let [good, broken] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!((good.rollout.state, good.failed_requests), (RolloutState::Done, 0), "{good:?}");
    assert_eq!((broken.rollout.state, broken.rollout.step), (RolloutState::RolledBack, 1), "{broken:?}");
}

#[tokio::test]
async fn an_old_gateway_works_with_current_members() {
    assert_verdicts(|old| (kenger(), vec![old])).await;
}

#[tokio::test]
async fn an_old_gateway_works_beside_a_current_one() {
    assert_verdicts(|old| (kenger(), vec![old, kenger()])).await;
}

#[tokio::test]
async fn a_current_gateway_works_with_old_members() {
    assert_verdicts(|old| (old, vec![kenger()])).await;
}

/// Registers a node through each member.
async fn register_everywhere(cluster: &Cluster) {
    let node = node_address(NODE_HOST);
    for api in cluster.apis() {
        let register = async || api.register(&node, Metadata::default()).await.is_acknowledged();
        eventually("a registration is acknowledged", TIMEOUT, register).await;
    }
}

/// `cargo xtask upgrade --from` with the commit of release 0.3 makes the same upgrade under load.
#[test]
fn a_current_member_joins_old_ones_whose_upgrade_ends_encrypted() {
    let Some(old) = old_kenger() else { return skip("joining 0.3", NO_OLD_BIN) };
    within_namespaces("joining 0.3", 0, async move |namespaces| {
        let settings = Settings { program: Some(old), ..Settings::default() };
        let mut cluster = Cluster::start(settings.clone()).await;

        let capture = Capture::start(&namespaces);
        cluster.join().await;
        register_everywhere(&cluster).await;
        let before = Traffic::of(&cluster, capture);
        assert!(reveals(&before.peer, NODE_HOST));
        assert!(reveals(&before.api, &members_token(&settings)));

        for id in 1..=settings.members {
            cluster.restart_with(id, &kenger()).await;
            register_everywhere(&cluster).await;
        }
        cluster.enable_tls().await;

        let capture = Capture::start(&namespaces);
        register_everywhere(&cluster).await;
        Traffic::of(&cluster, capture).assert_encrypted(&settings);

        for id in cluster.ids() {
            let api = Api::new(id, &cluster.api_address(id), Some(&members_token(&settings)));
            eventually("the token that the join exposed is rejected", TIMEOUT, async || {
                api.get::<Value>(path::NODE_LIST).await.code() == Some(ErrorCode::Unauthenticated)
            })
            .await;
        }
    });
}
