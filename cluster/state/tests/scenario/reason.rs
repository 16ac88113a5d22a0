//! The codes of the reasons of rollouts, before and after schema V5.

use kenger_state::{Command, NamespaceRecord, Proposal, RolloutReason, Schema, State, since};
use kenger_types::reason::{self, Reason};

use crate::parse;

fn run(state: &mut State, line: &str) {
    state.apply(&parse::proposal(line)).result.expect(line);
}

fn started(schema: Schema) -> State {
    let mut state = State::default();
    state.apply(&Proposal::new(0, Command::Upgrade { schema }));
    run(&mut state, "@1 register web/127.0.0.1:1 meta=version:v1");
    run(&mut state, "@1 start-rollout web v2 steps=100");
    state
}

/// Returns the schema that the command needs.
fn block(state: &mut State, why: Reason) -> Schema {
    let mut proposal = parse::proposal("@2 steer-rollout web block");
    let Command::SteerRollout { reason, .. } = &mut proposal.command else { unreachable!() };
    *reason = RolloutReason::new(why, state.schema());

    state.apply(&proposal).result.unwrap();
    since::needed_schema(|| serde_json::to_string(&proposal.command).unwrap()).1
}

fn web(state: &State) -> &NamespaceRecord {
    state.namespace(&"web".parse().unwrap()).unwrap()
}

fn first_reason(state: &State) -> Option<Reason> {
    web(state).rollout_reason(&web(state).rollouts[0])
}

#[test]
fn a_state_of_schema_v4_has_only_texts() {
    let mut state = started(Schema::V4);
    assert!(block(&mut state, reason::no_node_online("v2")) <= Schema::V4);
    assert_eq!(first_reason(&state), Some(reason::verbatim(reason::no_node_online("v2"))));

    run(&mut state, "@3 start-rollout web v3 steps=100 replace");
    assert_eq!(first_reason(&state), Some(reason::verbatim(reason::replaced())));
    assert!(web(&state).coded_reasons.is_empty());
}

#[test]
fn a_code_lasts_as_long_as_its_text() {
    let mut state = started(Schema::V5);
    // The text alone would be read as two clauses.
    let why = reason::no_node_online("a: b");
    assert_eq!(block(&mut state, why.clone()), Schema::V5);
    assert_eq!(first_reason(&state), Some(why));

    run(&mut state, "@3 steer-rollout web run");
    assert!(first_reason(&state).is_none() && web(&state).coded_reasons.is_empty());

    for version in 3..20 {
        run(&mut state, &format!("@4 start-rollout web v{version} steps=100 replace"));
    }
    let (_, ended) = web(&state).rollouts.split_last().unwrap();
    assert!(web(&state).coded_reasons.keys().eq(ended.iter().map(|rollout| &rollout.id)));
}
