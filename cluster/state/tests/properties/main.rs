//! Properties that hold after any sequence of commands.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

mod history;
mod replica;

use std::collections::{BTreeMap, BTreeSet};

use history::{QUOTA, RESOURCE_KINDS, Step, proposal};
use kenger_state::{Command, KnownNodes, LeaseEffect, Proposal, Schema, State, since};
use kenger_types::{NodeStatus, Revision};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use replica::Replica;

fn bytes(state: &State) -> Vec<u8> {
    since::with_schema(state.schema(), || bincode::serialize(state).unwrap())
}

/// The time between two commands. A history of 120 commands is longer than the state keeps temporary records.
const STEP_MS: u64 = 30 * 60 * 1_000;

/// Steps with their times of proposal.
type History = Vec<(u64, Step)>;

/// Returns an empty state of either schema, and random steps.
fn histories() -> impl Strategy<Value = (State, History)> {
    (any::<bool>(), proptest::collection::vec(history::step(), 1..120)).prop_map(|(upgraded, steps)| {
        let mut state = State::default();
        if upgraded {
            let command = Command::Upgrade { schema: Schema::NEWEST };
            state.apply(&Proposal::new(STEP_MS, command)).result.unwrap();
        }
        (state, (2..).map(|number| number * STEP_MS).zip(steps).collect())
    })
}

fn read(schema: Schema, bytes: &[u8]) -> State {
    since::with_schema(schema, || bincode::deserialize(bytes).unwrap())
}

/// Counts the nodes and how many of them are online.
fn recounted<'a>(nodes: impl Iterator<Item = &'a std::sync::Arc<kenger_state::NodeRecord>>) -> (u64, u64) {
    nodes.fold((0, 0), |(nodes, online), node| {
        (nodes + 1, online + u64::from(node.status == NodeStatus::Online))
    })
}

proptest! {
    // PROPTEST_RNG_SEED selects other histories.
    #![proptest_config(ProptestConfig {
        cases: 400,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn equal_commands_give_equal_states_and_equal_bytes((state, steps) in histories()) {
        let (mut one, mut other) = (state.clone(), state);
        let mut copies = Vec::new();
        for (at_ms, step) in &steps {
            let proposal = proposal(&one, step, *at_ms);
            prop_assert_eq!(one.apply(&proposal), other.apply(&proposal));
            // `other` shares its structure with older copies, which must make no difference.
            copies.push(other.clone());
        }
        prop_assert_eq!(&one, &other);
        prop_assert_eq!(bytes(&one), bytes(&other));
    }

    #[test]
    fn later_commands_do_not_change_a_copy((state, steps) in histories()) {
        let mut state = state;
        let mut copies = Vec::new();
        for (at_ms, step) in &steps {
            copies.push((state.clone(), bytes(&state)));
            state.apply(&proposal(&state, step, *at_ms));
        }
        for (copy, bytes_then) in copies {
            prop_assert_eq!(bytes(&copy), bytes_then);
        }
    }

    #[test]
    fn the_revision_grows_by_one_with_each_change_and_rejected_commands_change_nothing((state, steps) in histories()) {
        let mut state = state;
        for (at_ms, step) in &steps {
            let before = state.clone();
            let applied = state.apply(&proposal(&before, step, *at_ms));
            let has_changes = applied.has_changes();
            let moved_by = u64::from(has_changes);
            prop_assert_eq!(applied.revision, Revision(before.revision().0 + moved_by));
            prop_assert_eq!(applied.revision, state.revision());
            if applied.result.is_err() {
                prop_assert_eq!(&state, &before);
                prop_assert!(applied.leases.is_empty());
            }
            if !has_changes {
                prop_assert_eq!(Replica::of(&state), Replica::of(&before));
            } else if state.schema() == Schema::V1 {
                prop_assert_ne!(Replica::of(&state), Replica::of(&before));
            }
        }
    }

    #[test]
    fn a_snapshot_and_the_changes_after_it_give_the_state((state, steps) in histories(), start in any::<prop::sample::Index>()) {
        let mut state = state;
        let start = start.index(steps.len());
        let mut replica = None;
        for (place, (at_ms, step)) in steps.iter().enumerate() {
            if place == start {
                replica = Some(Replica::of(&state));
            }
            let applied = state.apply(&proposal(&state, step, *at_ms));
            if let Some(replica) = &mut replica {
                replica.apply_all(&applied);
                prop_assert_eq!(&*replica, &Replica::of(&state));
                prop_assert_eq!(replica.digest(), state.feed_digest(state.namespaces()));
            }
        }
    }

    #[test]
    fn the_changed_nodes_keep_an_index_current((state, steps) in histories()) {
        let mut state = state;
        let mut known = KnownNodes::default();
        let mut index = BTreeMap::new();
        for (at_ms, step) in &steps {
            state.apply(&proposal(&state, step, *at_ms));
            let before = std::mem::replace(&mut known, KnownNodes::of(&state));
            for id in known.changed_since(&before) {
                index.remove(&id);
                index.extend(known.get(id).map(|node| (id, node.clone())));
            }

            let expired = state.namespaces().flat_map(|namespace| state.expired_nodes_of(namespace.id));
            let all: BTreeMap<_, _> = state.nodes().chain(expired).map(|node| (node.id, node.clone())).collect();
            prop_assert_eq!(&index, &all);
        }
    }

    #[test]
    fn counts_indexes_and_quotas_are_consistent_with_the_records((state, steps) in histories()) {
        let mut state = state;
        for (at_ms, step) in &steps {
            state.apply(&proposal(&state, step, *at_ms));
        }
        prop_assert_eq!(state.total_counts(), recounted(state.nodes()));
        prop_assert_eq!(state.namespace_count(), state.namespaces().count() as u64);
        let mut of_namespaces = 0;
        for namespace in state.namespaces() {
            let mut known = state.nodes_of(namespace.id).chain(state.departed_nodes_of(namespace.id));
            prop_assert_eq!(state.has_operator_weights(namespace.id), known.any(|node| node.has_operator_weight()));
            prop_assert_eq!(state.counts(namespace.id), recounted(state.nodes_of(namespace.id)));
            prop_assert_eq!(state.namespace(&namespace.name), Some(namespace));
            prop_assert_eq!(state.namespace_by_id(namespace.id), Some(namespace));
            for node in state.nodes_of(namespace.id) {
                of_namespaces += 1;
                prop_assert_eq!((&node.ns, node.ns_id), (&namespace.name, namespace.id));
                prop_assert_eq!(state.node_by_id(node.id), Some(node));
                prop_assert_eq!(state.node(&node.ns, &node.host, node.port), Some(node));
                prop_assert_eq!(state.departed_node(&node.ns, &node.host, node.port), None);
            }
            for node in state.expired_nodes_of(namespace.id) {
                prop_assert_eq!((&node.ns, node.status), (&namespace.name, NodeStatus::Offline));
                prop_assert_eq!(state.departed_node_by_id(node.id), Some(node));
                prop_assert_eq!(state.departed_node(&node.ns, &node.host, node.port), Some(node));
            }
        }
        prop_assert_eq!(of_namespaces, state.total_counts().0);
        for (kind, ..) in RESOURCE_KINDS {
            let sizes: Vec<_> = state.resource_records(kind).map(|record| record.spec.json().len() as u64).collect();
            prop_assert!(sizes.len() as u64 <= QUOTA.count && sizes.iter().sum::<u64>() <= QUOTA.bytes);
        }
    }

    #[test]
    fn each_registration_and_return_gets_a_higher_epoch((state, steps) in histories()) {
        let mut state = state;
        let mut newest = 0;
        for (at_ms, step) in &steps {
            for effect in state.apply(&proposal(&state, step, *at_ms)).leases {
                if let LeaseEffect::Renewed { id, epoch, ttl, .. } = effect {
                    prop_assert!(epoch > newest);
                    newest = epoch;
                    // A command that returns a node twice gives it two epochs, and the node keeps the second.
                    let node = state.node_by_id(id).unwrap();
                    prop_assert!(node.epoch >= epoch && node.ttl_seconds == ttl);
                }
            }
            let epochs: BTreeSet<_> = state.nodes().map(|node| node.epoch).collect();
            prop_assert_eq!(epochs.len() as u64, state.total_counts().0);
            prop_assert!(epochs.last().is_none_or(|last| *last <= newest));
        }
    }

    #[test]
    fn a_stored_state_is_read_back_equal((state, steps) in histories()) {
        let mut state = state;
        for (at_ms, step) in &steps {
            state.apply(&proposal(&state, step, *at_ms));
        }
        let read = read(state.schema(), &bytes(&state));
        prop_assert_eq!(&read, &state);
        // Also the counters for new ids and epochs are equal.
        let next = proposal(&state, &Step::register_elsewhere(), 200 * STEP_MS);
        let (mut read, mut state) = (read, state);
        prop_assert_eq!(read.apply(&next), state.apply(&next));
        prop_assert_eq!(bytes(&read), bytes(&state));
    }
}
