//! Tests when the leases of a member begin and end, and when it may acknowledge heartbeats.

use super::super::sessions::Session;
use super::*;

/// Returns the session of this term, which the keeper may have begun.
fn session(fixture: &Fixture, term: u64) -> Option<Session> {
    fixture.sessions.open(LeadTerm(term)).map(|(session, _)| session)
}

#[tokio::test(start_paused = true)]
async fn every_node_has_a_full_ttl_with_a_new_leader() {
    let fixture = Fixture::led_in(None);
    let node = fixture.register(1);
    sleep(10 * TTL).await;
    fixture.fake.lead.send_replace(Some(LeadTerm(3)));
    fixture.expect_offline_within(&node, TTL, TTL + TICK).await;
}

#[tokio::test(start_paused = true)]
async fn offline_nodes_have_the_full_time_to_deletion_with_a_new_leader() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(DELETE_AFTER - 2 * TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
    fixture.fake.lead.send_replace(Some(LeadTerm(2)));
    sleep(DELETE_AFTER - MS).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
    sleep(TICK + 2 * MS).await;
    assert_eq!(fixture.status(&node), None);
}

#[tokio::test(start_paused = true)]
async fn leases_begin_as_soon_as_a_member_leads() {
    let fixture = Fixture::led_in(None);
    sleep(TICK / 2).await;
    assert!(fixture.keeper.stats().is_none());
    fixture.fake.lead.send_replace(Some(LeadTerm(1)));
    settle().await;
    assert!(fixture.keeper.stats().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_acknowledges_no_heartbeat() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.fake.is_fresh.store(false, Ordering::SeqCst);
    assert!(is_no_leader(&fixture.heartbeat(&node).await));
    assert!(is_no_leader(&fixture.heartbeat(&address(9)).await), "it does not report unknown nodes either");
    fixture.fake.is_fresh.store(true, Ordering::SeqCst);
    assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
}

#[tokio::test(start_paused = true)]
async fn the_quorum_is_checked_after_a_heartbeat_is_recorded() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(Duration::from_secs(10)).await;
    fixture.wall.0.store(1_000_000, Ordering::SeqCst);
    let (sessions, id) = (Arc::clone(&fixture.sessions), fixture.id(&node));
    let session = session(&fixture, 1).unwrap();
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&recorded);
    *fixture.fake.at_check.lock().unwrap() = Some(Box::new(move || {
        let heard = sessions.last_heard(session, &crate::feed::FeedFilter::all()).unwrap();
        seen.lock().unwrap().push(heard.get(&id) == Some(&1_000_000));
    }));
    fixture.heartbeat(&node).await.unwrap();
    // In the other order, a process that is stopped in between would acknowledge a heartbeat after it woke
    // up.
    assert_eq!(*recorded.lock().unwrap(), [true]);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_recorded_in_an_old_term_is_not_acknowledged_in_a_later_one() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    // It leads in term 1 when the heartbeat comes, and in term 2 before it is answered.
    fixture.fake.lead.send_replace(Some(LeadTerm(2)));
    fixture.fake.next_leads.lock().unwrap().extend([Some(LeadTerm(1)), Some(LeadTerm(1))]);
    assert!(is_no_leader(&fixture.heartbeat(&node).await));
    assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_waits_for_a_return_is_not_acknowledged_after_the_term() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(TTL + MS).await;
    fixture.fake.outcomes([ProposalOutcome::Held]);
    let heartbeat = fixture.begin_heartbeat(std::slice::from_ref(&node)).await;
    fixture.fake.lead.send_replace(None);
    settle().await;
    fixture.fake.lead.send_replace(Some(LeadTerm(3)));
    settle().await;
    fixture.fake.release(1);
    assert!(is_no_leader(&heartbeat.await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_later_term_does_not_use_old_leases() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(TTL - TICK).await;
    // Another member led meanwhile and received heartbeats of the node, without a notice to this member.
    fixture.fake.lead.send_replace(Some(LeadTerm(3)));
    sleep(TTL - MS).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Online));
    assert!(session(&fixture, 1).is_none(), "an old term is not opened again");
    assert!(session(&fixture, 3).is_some());
}

#[tokio::test(start_paused = true)]
async fn an_expiry_of_an_old_term_is_not_proposed_in_a_later_one() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    sleep(TTL - MS).await;
    // The member leads in term 2 already, but the ticks still see term 1.
    fixture.fake.lead.send_if_modified(|lead| {
        *lead = Some(LeadTerm(2));
        false
    });
    fixture.fake.next_leads.lock().unwrap().extend(std::iter::repeat_n(Some(LeadTerm(1)), 3));
    sleep(2 * TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Online));
    assert!(fixture.fake.proposed.lock().unwrap().iter().all(|(term, _)| *term == LeadTerm(1)));
}

#[tokio::test(start_paused = true)]
async fn no_heartbeat_is_acknowledged_and_no_node_expires_during_a_pause() {
    let fixture = Fixture::new();
    let nodes = fixture.register_many(2);
    sleep(TTL - TICK).await;
    fixture.heartbeat(&nodes[0]).await.unwrap();
    sleep(2 * TICK).await;
    fixture.fake.outcomes([ProposalOutcome::Held]);
    let waiting = fixture.begin_heartbeat(&nodes).await;
    let pause = fixture.keeper.pause();
    assert!(is_no_leader(&fixture.heartbeat(&nodes[0]).await));
    fixture.fake.release(1);
    assert!(is_no_leader(&waiting.await.unwrap()), "it was recorded before, but not answered");
    sleep(10 * TTL).await;
    assert_eq!(
        fixture.status(&nodes[0]),
        Some(NodeStatus::Online),
        "a node expired although it could send no heartbeats"
    );

    drop(pause);
    assert_eq!(fixture.heartbeat(&nodes[0]).await.unwrap(), ALIVE);
    fixture.expect_offline_within(&nodes[0], TTL, TTL + TICK).await;
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_is_not_acknowledged_if_a_pause_begins_before_its_answer() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    let (sessions, paused) = (Arc::clone(&fixture.sessions), Mutex::new(Vec::new()));
    // The pause begins on another thread, after the heartbeat is recorded and before it is confirmed.
    *fixture.fake.at_check.lock().unwrap() =
        Some(Box::new(move || paused.lock().unwrap().push(sessions.pause())));
    assert!(is_no_leader(&fixture.heartbeat(&node).await));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_refused_until_the_last_pause_ends() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    let (one, two) = (fixture.keeper.pause(), fixture.keeper.pause());
    drop(one);
    assert!(is_no_leader(&fixture.heartbeat(&node).await));
    drop(two);
    assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_the_session_for_good() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    let session = session(&fixture, 1).unwrap();
    assert!(fixture.sessions.renew(session, &[Some(fixture.id(&node))]).is_some());
    assert!(fixture.sessions.is_current(session));
    let pause = fixture.keeper.pause();
    assert!(!fixture.sessions.is_current(session));
    assert!(fixture.sessions.renew(session, &[Some(fixture.id(&node))]).is_none());
    drop(pause);
    assert!(self::session(&fixture, 1).is_some_and(|next| next != session));
    assert!(!fixture.sessions.is_current(session));
}

/// The `Expire` may still be committed, because the term is the same. If the new session did not know of it,
/// it would acknowledge a heartbeat without a `Return`, and the node would go offline after that.
#[tokio::test(start_paused = true)]
async fn the_next_session_of_a_term_knows_the_expiries_of_the_last_one() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.fake.outcomes([ProposalOutcome::AppliedLate]);
    sleep(TTL + MS).await;
    assert_eq!(expire_sizes(&fixture.fake.take_proposed()), [(1, 0)]);
    drop(fixture.keeper.pause());
    assert_eq!(fixture.heartbeat(&node).await.unwrap(), ALIVE);
    fixture.fake.apply_late();
    assert_eq!(fixture.status(&node), Some(NodeStatus::Online), "an acknowledged heartbeat was lost");
    assert_eq!(returns(&fixture.fake.take_proposed()).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_went_offline_between_two_sessions_has_the_full_time_to_deletion() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.fake.outcomes([ProposalOutcome::AppliedLate]);
    sleep(TTL + MS).await;
    let pause = fixture.keeper.pause();
    fixture.fake.apply_late();
    drop(pause);
    sleep(DELETE_AFTER - TICK).await;
    assert_eq!(fixture.status(&node), Some(NodeStatus::Offline));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_registered_between_two_sessions_is_not_expired() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    fixture.fake.outcomes([ProposalOutcome::AppliedLate]);
    sleep(TTL + MS).await;
    fixture.fake.take_proposed();
    let pause = fixture.keeper.pause();
    fixture.register(1);
    drop(pause);
    sleep(2 * TICK).await;
    assert_eq!(fixture.fake.take_proposed(), []);
    assert_eq!(fixture.status(&node), Some(NodeStatus::Online));
}

#[tokio::test(start_paused = true)]
async fn leases_begin_again_after_a_snapshot_has_replaced_the_state() {
    let fixture = Fixture::new();
    let before = session(&fixture, 1).unwrap();
    let mut other = State::default();
    other.apply(&Proposal::new(0, register(&address(7), None)));
    *fixture.fake.state.lock().unwrap() = other.clone();
    fixture.sessions.replaced(&Arc::new(other));
    assert!(!fixture.sessions.is_current(before));
    assert_eq!(fixture.heartbeat(&address(7)).await.unwrap(), ALIVE);
    fixture.expect_offline_within(&address(7), TTL, TTL + TICK).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_no_longer_leads_has_no_leases() {
    let fixture = Fixture::new();
    let node = fixture.register(1);
    settle().await;
    assert!(fixture.keeper.stats().is_some());
    fixture.fake.lead.send_replace(None);
    settle().await;
    assert!(fixture.keeper.stats().is_none());
    assert!(is_no_leader(&fixture.keeper.heartbeat_as_leader(&[node]).await), "a follower sent it on");
    assert!(fixture.fake.relayed.lock().unwrap().is_empty());
}
