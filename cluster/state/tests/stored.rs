//! Inconsistent snapshots are refused.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

use kenger_state::{Command, NodeEpoch, NodeSpec, Proposal, ResourceWrite, Schema, State, since};
use kenger_types::api::NodeAddress;
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::policy::Policy;
use kenger_types::{Description, NodeId};
use serde_json::{Value, json};

fn register(ns: &str, host: &str) -> Proposal {
    let key =
        NodeAddress { ns: ns.parse().unwrap(), host: host.parse().unwrap(), port: 80.try_into().unwrap() };
    let node = NodeSpec::default();
    let command = Command::Register { key, node, create_namespace: true, if_revision: None };
    Proposal::new(1, command)
}

/// Two namespaces with two nodes each, as JSON that a test can modify.
fn stored() -> Value {
    let mut state = State::default();
    for (ns, host) in [("a", "h1"), ("a", "h2"), ("b", "h1"), ("b", "h2")] {
        state.apply(&register(ns, host)).result.unwrap();
    }
    serde_json::to_value(&state).unwrap()
}

/// Reads the format of schema 1, in which a new state is stored.
fn read(stored: Value) -> serde_json::Result<State> {
    since::with_schema(Schema::V1, || serde_json::from_value(stored))
}

/// Replaces one value in the stored state and returns the error of reading it.
fn error_with(pointer: &str, value: Value) -> String {
    let mut stored = stored();
    *stored.pointer_mut(pointer).expect("the value exists") = value;
    read(stored).expect_err("an inconsistent state must be refused").to_string()
}

#[test]
fn a_consistent_state_is_read() {
    let read = read(stored()).unwrap();
    assert_eq!(serde_json::to_value(&read).unwrap(), stored());
}

#[test]
fn duplicate_namespaces_are_refused() {
    assert!(error_with("/namespaces/1/namespace/name", json!("a")).contains("occurs twice"));
    assert!(error_with("/namespaces/1/namespace/id", json!(1)).contains("occurs twice"));
}

#[test]
fn duplicate_nodes_are_refused() {
    assert!(error_with("/namespaces/1/nodes/0/id", json!(1)).contains("occurs twice"));
    assert!(error_with("/namespaces/1/nodes/0/host", json!("h2")).contains("occurs twice"));
    assert!(error_with("/namespaces/1/nodes/0/epoch", json!(1)).contains("same epoch as another node, 1"));
}

#[test]
fn ids_epochs_and_revisions_beyond_those_of_the_state_are_refused() {
    assert!(error_with("/next_namespace_id", json!(2)).contains("newer than the state"));
    assert!(error_with("/next_node_id", json!(4)).contains("newer than the state"));
    assert!(error_with("/next_epoch", json!(4)).contains("newer than the state"));
    assert!(error_with("/revision", json!(3)).contains("newer than the state"));
    assert!(error_with("/namespaces/0/namespace/mod_revision", json!(9)).contains("newer than the state"));
}

#[test]
fn invalid_values_are_refused() {
    assert!(error_with("/namespaces/0/nodes/0/port", json!(0)).contains("a port is an integer"));
    assert!(error_with("/namespaces/0/nodes/0/host", json!("a b")).contains("host name"));
    assert!(error_with("/namespaces/0/nodes/0/registered_weight", json!(10_001)).contains("a weight is"));
}

#[test]
fn inconsistent_records_of_later_schemas_are_refused() {
    let mut state = State::default();
    state.apply(&Proposal::new(1, Command::Upgrade { schema: Schema::NEWEST }));
    for host in ["h1", "h2"] {
        state.apply(&register("a", host)).result.unwrap();
    }
    let seen = vec![NodeEpoch { id: NodeId(1), epoch: 1 }];
    for (offline, delete) in [(seen.clone(), Vec::new()), (Vec::new(), seen)] {
        let command = Command::Expire { offline, delete };
        state.apply(&Proposal::new(2, command)).result.unwrap();
    }
    for key in ["k1", "k2"] {
        let value = ConfigValue::new(ValueType::Int, &json!(1)).unwrap();
        let command = Command::AddConfig {
            key: key.parse().unwrap(),
            value,
            description: Description::default(),
            is_secret: false,
        };
        state.apply(&Proposal::new(3, command)).result.unwrap();
    }
    let writes = ["a", "b"].map(|name| ResourceWrite::put(name, &Policy::default()).unwrap()).into();
    state
        .apply(&Proposal::new(4, Command::WriteResources { writes, create_namespaces: true }))
        .result
        .unwrap();
    let stored = serde_json::to_value(&state).unwrap();
    assert_eq!(serde_json::from_value::<State>(stored.clone()).unwrap(), state);

    for (pointer, value, reason) in [
        ("/departed/0/ns_id", json!(7), "unknown namespace 7"),
        ("/departed/0/node/id", json!(2), "occurs twice"),
        ("/departed/0/node/host", json!("h2"), "occurs twice"),
        ("/departed/0/node/epoch", json!(9), "newer than the state"),
        ("/deleted_namespaces", json!([["a", 1]]), "exists and is listed as deleted"),
        ("/config/1/key", json!("k1"), "occurs twice"),
        ("/config/1/id", json!(1), "occurs twice"),
        ("/next_config_id", json!(2), "newer than the state"),
        ("/config/0/mod_revision", json!(99), "newer than the state"),
        ("/config/0/value/1", json!("{"), "EOF"),
        ("/resources/records/1/key/name", json!("a"), "occurs twice"),
        ("/resources/records/0/ns", json!("c"), "unknown namespace"),
        ("/resources/records/0/mod_revision", json!(99), "newer than the state"),
    ] {
        let mut damaged = stored.clone();
        *damaged.pointer_mut(pointer).expect("the value exists") = value;
        let error = serde_json::from_value::<State>(damaged).expect_err("it must be refused").to_string();
        assert!(error.contains(reason), "{pointer}: {error}");
    }
}

#[test]
fn damaged_bytes_never_cause_a_panic() {
    let state = read(stored()).unwrap();
    let read = |bytes: &[u8]| since::with_schema(Schema::V1, || bincode::deserialize::<State>(bytes));
    let bytes = bincode::serialize(&state).unwrap();
    for end in 0..bytes.len() {
        read(&bytes[..end]).expect_err("a truncated state must be refused");
    }
    for place in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[place] ^= 0x80;
        // Not all damage can be noticed here, that is the task of the codec's checksum. But a state that is
        // accepted must be consistent.
        if let Ok(state) = read(&damaged) {
            assert_eq!(state.total_counts().0, state.nodes().count() as u64);
        }
    }
}
