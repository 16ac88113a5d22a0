//! The limit on records of departed nodes is shared fairly between namespaces.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeMap;

use kenger_state::{Command, DEPARTED_MAX_METADATA_BYTES, NodeEpoch, NodeSpec, Proposal, Schema, State};
use kenger_types::api::NodeAddress;
use kenger_types::{Metadata, NodeId};

fn apply(state: &mut State, command: Command) {
    state.apply(&Proposal::new(1, command)).result.unwrap();
}

/// Registers a node and lets it expire.
fn register_and_expire(state: &mut State, number: u64, ns: &str, metadata: &Metadata) {
    let key = NodeAddress {
        ns: ns.parse().unwrap(),
        host: format!("host-{number}").parse().unwrap(),
        port: 80.try_into().unwrap(),
    };
    let node = NodeSpec { metadata: metadata.clone(), ..NodeSpec::default() };
    apply(state, Command::Register { key, node, create_namespace: true, if_revision: None });
    let seen = vec![NodeEpoch { id: NodeId(number), epoch: number }];
    apply(state, Command::Expire { offline: seen.clone(), delete: Vec::new() });
    apply(state, Command::Expire { offline: Vec::new(), delete: seen });
}

#[test]
fn many_departed_nodes_of_one_namespace_do_not_displace_the_records_of_another() {
    let mut state = State::default();
    apply(&mut state, Command::Upgrade { schema: Schema::V2 });
    register_and_expire(&mut state, 1, "quiet", &Metadata::default());
    let pairs: BTreeMap<_, _> = (0..32).map(|pair| (format!("k{pair}"), "x".repeat(500))).collect();
    let large = Metadata::try_from(pairs).unwrap();
    let enough = DEPARTED_MAX_METADATA_BYTES / (32 * 500) + 10;
    for number in 2..2 + enough {
        register_and_expire(&mut state, number, "loud", &large);
    }
    let has_record = |ns: &str, number: u64| {
        let host = format!("host-{number}").parse().unwrap();
        state.departed_node(&ns.parse().unwrap(), &host, 80.try_into().unwrap()).is_some()
    };
    assert!(has_record("quiet", 1));
    assert!(!has_record("loud", 2) && has_record("loud", 1 + enough));
}
