//! Tests that silent nodes go offline and are deleted in time, and other nodes stay.

use kenger_state::NodePatch;

use super::super::expiry::names;
use super::super::sessions::EXPIRE_MAX_NODES;
use super::*;

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_offline_after_its_ttl_and_deleted_later() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.expect_offline_within(&node, TTL, TTL + TICK).await;
    sleep(DELETE_AFTER - TTL - TICK - 3 * MS).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
    sleep(TICK + 4 * MS).await;
    assert_eq!(fixture.status(&node), None);
    assert_eq!(expire_sizes(&fixture.fake.take_proposed()), [(1, 0), (0, 1)]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_in_time_keep_a_node_online_without_any_command() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    for _ in 0..50 {
        sleep(TTL - MS).await;
        assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
    }
    assert_eq!(fixture.fake.take_proposed(), []);
    fixture.expect_offline_within(&node, TTL, TTL + TICK).await;
}

#[tokio::test(start_paused = true)]
async fn no_leader_proposes_the_expiry_of_a_static_node() {
    let fixture = Fixture::new();
    let key = fixture.register(1);
    let node = NodeSpec { is_static: true, ..NodeSpec::default() };
    fixture.fake.apply(Command::Register {
        key: key.clone(),
        node,
        create_namespace: false,
        if_revision: None,
    });

    for next_term in [2, 3] {
        sleep(2 * DELETE_AFTER).await;
        assert_eq!(fixture.heartbeat(&key).await.unwrap(), ALIVE);
        sleep(2 * DELETE_AFTER).await;
        fixture.fake.lead.send_replace(Some(LeadTerm(next_term)));
    }
    assert_eq!(fixture.fake.take_proposed(), []);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_node_is_forgotten_after_a_day_without_other_commands() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let fixture = Fixture::new();
    fixture.fake.apply(Command::Upgrade { schema: Schema::NEWEST });
    let node = fixture.register(1);
    let is_remembered = || {
        let state = fixture.fake.state.lock().unwrap();
        state.departed_node(&node.ns, &node.host, node.port).is_some()
    };
    sleep(DELETE_AFTER + TICK).await;
    assert_eq!(fixture.status(&node), None);
    fixture.fake.take_proposed();
    sleep(HOUR * 23).await;
    assert!(is_remembered());
    sleep(HOUR * 2).await;
    assert!(!is_remembered());
    let expiries = expire_sizes(&fixture.fake.take_proposed());
    assert!(expiries.len() <= 26 && expiries.iter().all(|sizes| *sizes == (0, 0)), "{expiries:?}");
    sleep(HOUR * 3).await;
    assert_eq!(fixture.fake.take_proposed(), [], "there is nothing left to forget");
}

#[tokio::test(start_paused = true)]
async fn a_node_can_have_its_own_ttl_and_a_longer_ttl_delays_its_deletion() {
    let fixture = Fixture::new();
    let short = fixture.register_with_ttl(1, Some(5));
    let long = fixture.register_with_ttl(2, Some(300));
    let outcomes = fixture.keeper.heartbeat(vec![short.clone(), long.clone()]).await.unwrap();
    let ttl = |ttl_seconds| HeartbeatOutcome::Alive { status: NodeStatus::Online, ttl_seconds };
    assert_eq!(outcomes, [ttl(5), ttl(300)]);
    fixture.expect_offline_within(&short, Duration::from_secs(5), Duration::from_secs(5) + TICK).await;
    let deleted_at = async |node: &NodeAddress| {
        while fixture.status(node).is_some() {
            sleep(TICK).await;
        }
        tokio::time::Instant::now()
    };
    let began = tokio::time::Instant::now() - Duration::from_secs(5) - TICK;
    let around = |at: tokio::time::Instant, seconds: u64| {
        (at - began).abs_diff(Duration::from_secs(seconds)) < 3 * TICK
    };
    assert!(around(deleted_at(&short).await, 120));
    while fixture.status(&long) == Some(NodeStatus::Online) {
        sleep(TICK).await;
    }
    assert!(around(tokio::time::Instant::now(), 300));
    assert!(around(deleted_at(&long).await, 300 + 90));
}

#[tokio::test(start_paused = true)]
async fn a_changed_ttl_counts_from_the_last_heartbeat() {
    let fixture = Fixture::new();
    let node = fixture.register_with_ttl(1, Some(3_600));
    sleep(Duration::from_secs(60)).await;
    let ttl_seconds = Some(Some(TtlSeconds::try_from(70).unwrap()));
    let patch = NodePatch { ttl_seconds, ..NodePatch::default() };
    fixture.fake.apply(Command::UpdateNode { id: fixture.id(&node), patch, if_revision: None });
    fixture.expect_offline_within(&node, Duration::from_secs(10), Duration::from_secs(10) + TICK).await;
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_unknown_nodes_answer_not_found_in_the_order_of_the_request() {
    let fixture = Fixture::new();
    let known = fixture.register(2);
    let outcomes = fixture.keeper.heartbeat(vec![address(1), known.clone(), address(3)]).await.unwrap();
    assert_eq!(outcomes, [HeartbeatOutcome::NotFound, ALIVE, HeartbeatOutcome::NotFound]);
    fixture.fake.apply(deregister(&known));
    assert_eq!(fixture.heartbeat(&known).await.unwrap(), HeartbeatOutcome::NotFound);
    fixture.register(2);
    assert_eq!(fixture.heartbeat(&known).await.unwrap(), ALIVE, "it registered again");
}

#[tokio::test(start_paused = true)]
async fn one_command_expires_a_bounded_number_of_nodes() {
    let fixture = Fixture::new();
    let count = u16::try_from(2 * EXPIRE_MAX_NODES + 300).unwrap();
    let nodes = fixture.register_many(count);
    sleep(TTL + TICK + MS).await;
    assert!(nodes.iter().all(|node| fixture.status(node) == Some(NodeStatus::Offline)));
    let sizes = expire_sizes(&fixture.fake.take_proposed());
    assert_eq!(sizes, [(EXPIRE_MAX_NODES, 0), (EXPIRE_MAX_NODES, 0), (300, 0)]);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_wait_for_the_next_expiry_can_still_send_heartbeats() {
    let fixture = Fixture::new();
    let nodes = fixture.register_many(u16::try_from(EXPIRE_MAX_NODES + 1).unwrap());
    fixture.fake.outcomes([ProposalOutcome::Held]);
    sleep(TTL + TICK).await;
    let last = nodes.last().unwrap();
    assert_eq!(fixture.heartbeat(last).await.unwrap(), ALIVE);
    fixture.fake.release(1);
    sleep(TICK).await;
    assert_eq!(fixture.status(last), Some(NodeStatus::Online));
    assert_eq!(fixture.status(&nodes[0]), Some(NodeStatus::Offline));
    assert_eq!(expire_sizes(&fixture.fake.take_proposed()), [(EXPIRE_MAX_NODES, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_registers_again_survives_an_older_expiry() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    let epoch = fixture.epoch(&node);
    fixture.fake.outcomes([ProposalOutcome::Held]);
    sleep(TTL + TICK).await;
    let proposed = fixture.fake.take_proposed();
    let Some(Command::Expire { offline, .. }) = proposed.first() else { panic!("{proposed:?}") };
    assert_eq!((offline[0].id, offline[0].epoch), (fixture.id(&node), epoch));
    fixture.register(1);
    fixture.fake.release(1);
    sleep(TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Online));
    assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
    assert_eq!(fixture.fake.take_proposed(), []);
}

#[tokio::test(start_paused = true)]
async fn a_lost_expiry_is_proposed_again_until_it_is_applied() {
    for outcome in [ProposalOutcome::Lost, ProposalOutcome::Refused] {
        let fixture = Fixture::new();
        let node = fixture.register(1);
        fixture.fake.outcomes([outcome, outcome]);
        sleep(TTL + 3 * TICK).await;
        assert_eq!(fixture.status(&node), Some(NodeStatus::Offline), "{outcome:?}");
        assert!(expire_sizes(&fixture.fake.take_proposed()).len() >= 3, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_expiry_is_repeated_before_other_nodes_expire() {
    let fixture = Fixture::new();
    fixture.register_many(u16::try_from(3 * EXPIRE_MAX_NODES).unwrap());
    fixture.fake.outcomes(std::iter::repeat_n(ProposalOutcome::Lost, 1_000));
    sleep(TTL + 5 * TICK).await;
    let proposed = fixture.fake.take_proposed();
    assert!(proposed.len() > 2 && proposed.windows(2).all(|pair| pair[0] == pair[1]));
    assert_eq!(fixture.keeper.stats().unwrap().expiring, EXPIRE_MAX_NODES);
}

#[tokio::test(start_paused = true)]
async fn no_node_expires_without_a_quorum() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(TTL - MS).await;
    fixture.fake.is_fresh.store(false, Ordering::SeqCst);
    sleep(TTL).await;
    assert_eq!(fixture.fake.take_proposed(), []);
    fixture.fake.is_fresh.store(true, Ordering::SeqCst);
    sleep(3 * TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
}

#[tokio::test(start_paused = true)]
async fn a_lost_expiry_is_not_proposed_again_without_a_quorum() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.fake.outcomes([ProposalOutcome::Lost]);
    sleep(TTL + MS).await;
    assert_eq!(expire_sizes(&fixture.fake.take_proposed()), [(1, 0)]);
    fixture.fake.is_fresh.store(false, Ordering::SeqCst);
    sleep(TTL).await;
    assert_eq!(fixture.fake.take_proposed(), []);
    fixture.fake.is_fresh.store(true, Ordering::SeqCst);
    sleep(2 * TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
}

#[tokio::test(start_paused = true)]
async fn stats_count_online_offline_and_expiring_nodes() {
    let fixture = Fixture::new();
    let nodes = fixture.register_many(3);
    sleep(TTL - 2 * TICK).await;
    fixture.heartbeat(&nodes[0]).await.unwrap();
    fixture.fake.outcomes([ProposalOutcome::Held]);
    sleep(3 * TICK).await;
    let stats = fixture.keeper.stats().unwrap();
    assert_eq!((stats.online, stats.offline, stats.expiring), (3, 0, 2));
    fixture.fake.release(1);
    sleep(TICK).await;
    let stats = fixture.keeper.stats().unwrap();
    assert_eq!((stats.online, stats.offline, stats.expiring, stats.given_back), (1, 2, 0, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn the_log_names_five_nodes_of_each_command() {
    let fixture = Fixture::new();
    fixture.register_many(1_002);
    sleep(TTL + 2 * TICK).await;

    let state = fixture.fake.state.lock().unwrap().clone();
    let lines = Vec::from_iter(fixture.fake.take_proposed().iter().map(|command| names(command, &state)));
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line.matches('/').count())), [5, 2]);
    assert!(lines[0].ends_with(" and 995 more") && !lines[1].contains("more"), "{lines:?}");
}
