//! The events that commands record for the webhook.

use kenger_state::outbox::EVENTS_MAX;
use kenger_state::{Command, Proposal, RolloutReason, Schema, State};
use kenger_types::{ClusterId, Timestamp, reason};

use crate::parse;

fn apply(state: &mut State, command: Command) {
    state.apply(&Proposal::new(0, command)).result.unwrap();
}

fn run(state: &mut State, lines: &[&str]) {
    for line in lines {
        state.apply(&parse::proposal(line)).result.expect(line);
    }
}

fn started(schema: Schema) -> State {
    let mut state = State::default();
    apply(&mut state, Command::Upgrade { schema });
    for ns in ["web", "orders"] {
        run(&mut state, &[&format!("@1 register {ns}/127.0.0.1:1 meta=version:v1")]);
        run(&mut state, &[&format!("@1 register {ns}/127.0.0.1:2 meta=version:v2")]);
    }
    run(&mut state, &["@1 start-rollout web v2 with=orders:v2 steps=100"]);
    state
}

/// Removes all events, and describes them.
fn take(state: &mut State) -> Vec<String> {
    let mut lines = Vec::new();
    for event in state.outbox().clone().events() {
        apply(state, Command::RemoveEvent { id: event.id });
        let names: Vec<_> = event.services.iter().map(|service| service.ns.as_str()).collect();
        lines.push(format!("{:?} {}", event.kind, names.join(",")));
    }
    lines
}

fn flap(state: &mut State, why: &str) {
    flap_with(state, parse::text_only(why));
}

fn flap_with(state: &mut State, why: RolloutReason) {
    let mut block = parse::proposal("@2 steer-rollout web block").command;
    let Command::SteerRollout { reason, .. } = &mut block else { unreachable!() };
    *reason = why;
    apply(state, block);
    run(state, &["@2 steer-rollout web run"]);
}

#[test]
fn each_release_has_one_start_and_one_end() {
    let mut state = started(Schema::V4);
    run(
        &mut state,
        &["@2 steer-rollout web advance", "@3 steer-rollout web advance", "@4 clear-split orders"],
    );
    assert_eq!(take(&mut state), ["Started web,orders", "Done web,orders"]);

    run(&mut state, &["@5 start-rollout web v3", "@6 start-rollout web v4 replace"]);
    run(&mut state, &["@7 steer-rollout web roll-back"]);
    assert_eq!(take(&mut state), ["Started web", "Aborted web", "Started web", "RolledBack web"]);

    run(&mut state, &["@8 start-rollout web v5", "@9 delete-namespace web"]);
    assert_eq!(take(&mut state), ["Started web", "Aborted web"]);
}

#[test]
fn a_step_reports_each_hold_once_and_at_most_three() {
    let mut state = started(Schema::V4);
    take(&mut state);
    for (reason, events) in [("a", 1), ("a", 0), ("b", 1), ("a", 0), ("c", 1), ("d", 0)] {
        flap(&mut state, reason);
        assert_eq!(take(&mut state).len(), events, "{reason}");
    }

    run(&mut state, &["@3 steer-rollout web advance"]);
    flap(&mut state, "a");
    assert_eq!(take(&mut state), ["Blocked web,orders"]);
}

#[test]
fn only_the_first_subscription_discards_earlier_events() {
    let mut state = started(Schema::V4);
    run(&mut state, &["@5 steer-rollout web abort"]);
    for ms in [5, 9] {
        apply(&mut state, Command::SubscribeEvents { since: Timestamp::from_unix_ms(ms) });
    }
    assert_eq!(take(&mut state), ["Aborted web,orders"]);
}

#[test]
fn a_full_outbox_drops_the_oldest_event() {
    let mut state = started(Schema::V4);
    apply(&mut state, Command::SubscribeEvents { since: Timestamp::from_unix_ms(0) });
    run(&mut state, &["@2 start-rollout web v3 replace"; EVENTS_MAX / 2]);

    let events = take(&mut state);
    assert_eq!(
        (events.len(), &*events[0], state.outbox().overflows()),
        (EVENTS_MAX, "Aborted web,orders", 1)
    );
}

#[test]
fn a_namespace_with_many_events_displaces_only_its_own_from_v5_on() {
    for (schema, is_kept) in [(Schema::V4, false), (Schema::V5, true)] {
        let mut state = started(schema);
        run(&mut state, &["@1 register shop/127.0.0.1:3 meta=version:v1"]);
        run(&mut state, &["@2 start-rollout shop v3 replace again"; EVENTS_MAX]);

        let events = take(&mut state);
        assert_eq!((events.len(), events[0] == "Started web,orders"), (EVENTS_MAX, is_kept), "{schema}");
    }
}

#[test]
fn earlier_schemas_and_restored_clusters_have_no_events() {
    assert!(take(&mut started(Schema::V3)).is_empty());

    let mut state = started(Schema::V4);
    state.begin_cluster(ClusterId(1), 2);
    assert!(take(&mut state).is_empty());
}

#[test]
fn a_hold_is_reported_after_those_of_another_kind_and_again_after_paths_are_accepted() {
    let mut state = started(Schema::V5);
    take(&mut state);
    let events = |state: &mut State, why| {
        flap_with(state, RolloutReason::new(reason::in_namespace("web", why), Schema::V5));
        take(state).len()
    };
    assert_eq!(["a", "b", "c", "d"].map(|to| events(&mut state, reason::few_clients(to))), [1, 1, 1, 0]);
    assert_eq!(["a", "a"].map(|to| events(&mut state, reason::many_failures(to))), [1, 0]);

    let web = state.namespace(&"web".parse().unwrap()).unwrap();
    let paths = ["GET /old".to_owned()].into();
    let accept = Command::AcceptPaths { ns_id: web.id, rollout: web.rollouts[0].id, paths };
    apply(&mut state, accept);
    assert_eq!(events(&mut state, reason::many_failures("a")), 1);
}
