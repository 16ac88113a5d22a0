//! Checks that the types read the example bodies in `sdk/contract/`, write the same JSON again, and refuse the
//! invalid bodies.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;

use kenger_types::api::{
    ConfigAdd, ConfigDelete, ConfigPage, ConfigUpdate, HeartbeatAck, HeartbeatBatch, HeartbeatBatchAck,
    NamespaceAdd, NamespaceDelete, NamespaceRollouts, NamespaceUpdate, NodeAddress, NodeDelete,
    NodeDeregister, NodeDrain, NodeRegister, NodeUpdate, NodeWeight, RolloutDetails, RolloutPromote,
    RolloutRequest, RolloutSelect, SplitClear, SplitSet, path,
};
use kenger_types::cluster::{ClusterReplaces, ClusterStatus};
use kenger_types::config::ConfigEntry;
use kenger_types::feed::{BookmarkEvent, ChangeEvent, EventName, LeaderEvent, NodeCause, SnapshotEvent};
use kenger_types::gateway::{
    DrainProgress, ForgetOutcome, Gateway, GatewayForget, GatewayReport, Propagation, WithDiagnostics,
};
use kenger_types::rollout::Rollout;
use kenger_types::{ApiError, ClusterId, Envelope, ErrorCode, Extended, Namespace, Node, SyncEnvelope};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

fn folder() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../contract")
}

fn contract(name: &str) -> Value {
    let path = folder().join(format!("{name}.json"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    serde_json::from_str(&text).unwrap()
}

fn list<'a>(contract: &'a Value, key: &str) -> &'a Vec<Value> {
    contract[key].as_array().unwrap_or_else(|| panic!("there is no list {key:?}"))
}

/// Parses the value as `T` and serializes it again.
fn round_trip<T: Serialize + DeserializeOwned>(from: &Value) -> Value {
    let value: T = serde_json::from_str(&from.to_string()).unwrap_or_else(|e| panic!("{from}: {e}"));
    serde_json::to_value(value).unwrap()
}

/// Returns the field and the message of the error for an invalid body.
fn refusal<T: DeserializeOwned + Debug>(text: &str) -> (String, String) {
    let mut json = serde_json::Deserializer::from_str(text);
    let error = serde_path_to_error::deserialize::<_, T>(&mut json)
        .expect_err(&format!("this must be refused: {text}"));
    let message = error.inner().to_string();
    let path = error.path().to_string();
    let path = path.trim_end_matches(['.', '?']);
    // A missing, unknown or duplicate field is not part of the path. Only the message names it.
    let named = ["missing field `", "unknown field `", "duplicate field `"]
        .iter()
        .find_map(|start| message.strip_prefix(start)?.split('`').next())
        .filter(|name| !path.ends_with(name));
    let field = [Some(path).filter(|path| !path.is_empty()), named].into_iter().flatten().collect::<Vec<_>>();
    (field.join("."), message)
}

/// Checks the requests and answers of one API path.
fn check<Request, Answer>(file: &str, at: &str)
where
    Request: Serialize + DeserializeOwned + Debug,
    Answer: Serialize + DeserializeOwned,
{
    let contract = contract(file);
    assert_eq!(contract["path"], at);
    check_cases::<Request, Answer>(&contract, |_| true);
}

fn check_cases<Request, Answer>(contract: &Value, which: impl Fn(&Value) -> bool)
where
    Request: Serialize + DeserializeOwned + Debug,
    Answer: Serialize + DeserializeOwned,
{
    for case in list(contract, "valid").iter().filter(|case| which(case)) {
        if let Some(request) = case.get("request") {
            let canonical = case.get("canonical").unwrap_or(request);
            assert_eq!(&round_trip::<Request>(request), canonical, "{}", case["name"]);
        }
        if let Some(response) = case.get("response") {
            assert_eq!(&round_trip::<Answer>(response), response, "{}", case["name"]);
        }
    }
    for case in list(contract, "invalid").iter().filter(|case| which(case)) {
        let text = match case.get("request_text") {
            Some(text) => text.as_str().unwrap().to_owned(),
            None => case["request"].to_string(),
        };
        if text.is_empty() || text.starts_with('[') {
            // Members refuse these bodies before serde reads them. serde would accept an array as a struct.
            continue;
        }
        let (field, message) = refusal::<Request>(&text);
        assert_eq!(field, case["field"], "{}: {message}", case["name"]);
        let says = case["says"].as_str().unwrap();
        assert!(message.contains(says), "{}: {message:?} does not say {says:?}", case["name"]);
    }
}

/// Stands for the request of a path that takes a query instead of a body.
#[derive(Debug, Serialize, serde::Deserialize)]
struct NoBody;

#[test]
fn namespace_bodies_follow_the_contract() {
    check::<NoBody, Envelope<Vec<Namespace>>>("namespace_list", path::NAMESPACE_LIST);
    check::<NamespaceAdd, Envelope<Namespace>>("namespace_add", path::NAMESPACE_ADD);
    check::<NamespaceUpdate, Envelope<Namespace>>("namespace_update", path::NAMESPACE_UPDATE);
    check::<NamespaceDelete, Value>("namespace_delete", path::NAMESPACE_DELETE);
    check::<SplitSet, Envelope<Namespace>>("split_set", path::SPLIT_SET);
    check::<SplitClear, Envelope<Namespace>>("split_clear", path::SPLIT_CLEAR);
    check::<NoBody, Envelope<Vec<Extended<NamespaceRollouts, RolloutDetails>>>>(
        "rollout_list",
        path::ROLLOUT_LIST,
    );
    check::<RolloutRequest, Envelope<Extended<Rollout, RolloutDetails>>>(
        "rollout_start",
        path::ROLLOUT_START,
    );
    check::<RolloutSelect, Envelope<Rollout>>("rollout_pause", path::ROLLOUT_PAUSE);
    check::<RolloutSelect, Envelope<Rollout>>("rollout_resume", path::ROLLOUT_RESUME);
    check::<RolloutPromote, Envelope<Rollout>>("rollout_promote", path::ROLLOUT_PROMOTE);
    check::<RolloutSelect, Envelope<Rollout>>("rollout_abort", path::ROLLOUT_ABORT);
}

#[test]
fn node_bodies_follow_the_contract() {
    check::<NoBody, Envelope<Vec<Node>>>("node_list", path::NODE_LIST);
    check::<NodeRegister, Envelope<Node>>("node_register", path::NODE_REGISTER);
    check::<NodeDeregister, Value>("node_deregister", path::NODE_DEREGISTER);
    check::<NodeWeight, Envelope<Node>>("node_weight", path::NODE_WEIGHT);
    check::<NodeDrain, Envelope<DrainProgress>>("node_drain", path::NODE_DRAIN);
    check::<NodeUpdate, Envelope<Node>>("node_update", path::NODE_UPDATE);
    check::<NodeDelete, Value>("node_delete", path::NODE_DELETE);
}

#[test]
fn heartbeat_bodies_follow_the_contract() {
    let contract = contract("heartbeat");
    assert_eq!(contract["path"], path::HEARTBEAT);
    let is_batch = |case: &Value| case["request"].get("nodes").is_some();
    check_cases::<HeartbeatBatch, Envelope<HeartbeatBatchAck>>(&contract, is_batch);
    check_cases::<NodeAddress, Envelope<HeartbeatAck>>(&contract, |case| !is_batch(case));
}

#[test]
fn gateway_bodies_follow_the_contract() {
    check::<WithDiagnostics<GatewayReport>, Envelope<()>>("gateway_report", path::GATEWAY_REPORT);
    check::<NoBody, Envelope<Vec<WithDiagnostics<Gateway>>>>("gateway_list", path::GATEWAY_LIST);
    check::<NoBody, Envelope<Propagation>>("gateway_wait", path::GATEWAY_WAIT);
    check::<GatewayForget, Envelope<ForgetOutcome>>("gateway_forget", path::GATEWAY_FORGET);
}

#[test]
fn sync_and_cluster_bodies_follow_the_contract() {
    check::<NoBody, SyncEnvelope>("sync", path::SYNC);
    check::<NoBody, Envelope<ClusterStatus>>("cluster_status", path::CLUSTER_STATUS);
    check::<ClusterReplaces, Envelope<Vec<ClusterId>>>("cluster_replaces", path::CLUSTER_REPLACES);
}

#[test]
fn config_bodies_and_events_follow_the_contract() {
    check::<ConfigAdd, Envelope<ConfigEntry>>("config_add", path::CONFIG_ADD);
    check::<ConfigUpdate, Envelope<ConfigEntry>>("config_update", path::CONFIG_UPDATE);
    check::<ConfigDelete, Value>("config_delete", path::CONFIG_DELETE);
    let search = contract("config_search");
    assert_eq!(search["path"], path::CONFIG_SEARCH);
    for case in list(&search, "valid") {
        assert_eq!(&round_trip::<Envelope<ConfigPage>>(&case["response"]), &case["response"]);
    }
    let watch = contract("config_watch");
    assert_eq!(watch["path"], path::CONFIG_WATCH);
    for event in list(&watch, "events") {
        let written = match event["event"].as_str() {
            Some("snapshot") => round_trip::<SnapshotEvent>(&event["data"]),
            _ => round_trip::<ChangeEvent>(&event["data"]),
        };
        assert_eq!(written, event["data"]);
    }
}

#[test]
fn the_contract_has_every_kind_of_event() {
    let contract = contract("watch");
    assert_eq!(contract["path"], path::WATCH);
    let mut seen = BTreeSet::new();
    for event in list(&contract, "events") {
        let data = &event["data"];
        let name = EventName::from_name(event["event"].as_str().unwrap()).expect("a known event");
        let written = match name {
            EventName::Snapshot => round_trip::<SnapshotEvent>(data),
            EventName::Change => round_trip::<ChangeEvent>(data),
            EventName::Bookmark => round_trip::<BookmarkEvent>(data),
            EventName::Leader => round_trip::<LeaderEvent>(data),
        };
        assert_eq!(&written, data);
        assert_eq!(event["id"], data["revision"], "the id of an event is its revision");
        seen.insert(name.as_str().to_owned());
        for change in data["changes"].as_array().into_iter().flatten() {
            seen.insert(change["type"].as_str().unwrap().to_owned());
            seen.extend(change.get("cause").map(|cause| cause.as_str().unwrap().to_owned()));
        }
    }
    let names = ["snapshot", "change", "bookmark", "leader"];
    let types = ["namespace_put", "namespace_deleted", "node_put", "node_deleted"];
    let causes = [
        NodeCause::Registered,
        NodeCause::Deregistered,
        NodeCause::Weight,
        NodeCause::Updated,
        NodeCause::Deleted,
        NodeCause::Expired,
        NodeCause::Returned,
        NodeCause::NamespaceRenamed,
    ]
    .map(|cause| serde_json::to_value(cause).unwrap().as_str().unwrap().to_owned());
    let expected: BTreeSet<String> =
        names.into_iter().chain(types).map(str::to_owned).chain(causes).collect();
    assert_eq!(seen, expected);
}

#[test]
fn the_contract_has_every_error_code() {
    let contract = contract("errors");
    let mut seen = BTreeSet::new();
    for error in list(&contract, "errors") {
        let body = &error["body"];
        assert_eq!(&round_trip::<ApiError>(body), body);
        let code: ErrorCode = serde_json::from_value(body["error"].clone()).unwrap();
        assert_eq!(error["status"], code.status());
        assert_eq!(body["code"], code.status());
        assert_eq!(error["retryable"], code.is_retryable());
        let message = body["message"].as_str().unwrap();
        let made = match body.get("field") {
            Some(field) => {
                let field = field.as_str().unwrap();
                ApiError::invalid(field, message.strip_prefix(&format!("{field}: ")).unwrap())
            }
            None => ApiError::new(code, message),
        };
        assert_eq!(&serde_json::to_value(made).unwrap(), body);
        assert!(seen.insert(body["error"].as_str().unwrap().to_owned()), "{code:?} occurs twice");
    }
    assert_eq!(seen.len(), 20, "one body for each code: {seen:?}");
    assert_eq!(round_trip::<ApiError>(&contract["coded"]), contract["coded"]);
}

#[test]
fn every_file_of_the_contract_is_tested() {
    let tested = include_str!("contract.rs");
    for entry in std::fs::read_dir(folder()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if let Some(stem) = name.strip_suffix(".json") {
            assert!(tested.contains(&format!("{stem:?}")), "no test reads {name}");
        }
    }
}

#[test]
fn sync_answers_have_the_keys_that_the_original_gateway_reads() {
    // The original client looks at `code` and `message`, and the original gateway at `version` and
    // at these keys of each node.
    let sync = contract("sync");
    let answer = &list(&sync, "valid")[0]["response"];
    assert_eq!(answer["code"], 0);
    assert!(answer["version"].is_u64());
    for node in answer["data"]["web"]["nodes"].as_array().unwrap() {
        assert!(node["host"].is_string() && node["port"].is_u64() && node["weight"].is_u64());
        assert!(node["health_path"].is_string());
    }
}
