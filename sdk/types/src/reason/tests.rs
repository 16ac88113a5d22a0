//! Tests the catalog, the bounds of a reason, and the texts of earlier releases.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use serde_json::{Value, json};

use super::catalog::entries;
use super::*;

fn read(json: Value) -> Reason {
    serde_json::from_value(json).unwrap()
}

#[test]
fn a_reason_survives_json_and_bincode() {
    let reason = in_namespace("web", no_node_online("{ns}"));
    let inner =
        json!({"code": "no_node_online", "text": "no node of {ns} is online", "args": {"version": "{ns}"}});
    let expected = json!({
        "code": "in_namespace", "text": "web: no node of {ns} is online", "args": {"ns": "web", "reason": inner},
    });

    assert_eq!(json!(reason), expected);
    assert_eq!(read(expected), reason);
    assert_eq!(bincode::deserialize::<Reason>(&bincode::serialize(&reason).unwrap()).unwrap(), reason);
}

#[test]
fn users_text_is_not_interpreted() {
    let reason = no_node_online("timed out");

    assert_eq!(reason.chinese(), "timed out 没有在线节点");
    assert!(!reason.has(code::timed_out));
}

#[test]
fn only_the_unknown_part_of_a_reason_stays_english() {
    let later = read(json!({"code": "later", "text": "v2 is too new", "args": {"to": "v2"}, "more": 1}));
    assert_eq!(down_too_long(later, 20_u8).chinese(), "v2 is too new，累计 20 秒");

    let incomplete = read(json!({"code": "no_node_online", "text": "no node of v2 is online"}));
    assert_eq!(incomplete.chinese(), "no node of v2 is online");
}

#[test]
fn a_large_or_deep_reason_loses_its_arguments() {
    let large = json!({"code": "é".repeat(9_000), "text": "é".repeat(9_000), "args": {"a": "b"}});
    let large = read(large);
    assert!(large.argument("a").is_none() && large.code().len() + large.text().len() <= Reason::BYTES_MAX);
    assert_eq!(read(json!(large)), large);

    let nested = |depth: usize| {
        let leaf = json!({"code": "a", "text": "b"});
        read((1..depth).fold(leaf, |inner, _| json!({"code": "c", "text": "d", "args": {"e": inner}})))
    };
    assert!(nested(Reason::DEPTH_MAX).has("a"));
    assert!(!nested(Reason::DEPTH_MAX + 1).has("a"));
}

#[test]
fn socket_errors_keep_the_words_of_the_standard_library() {
    for kind in
        [ErrorKind::ConnectionRefused, ErrorKind::UnexpectedEof, ErrorKind::Other, ErrorKind::Deadlock]
    {
        assert_eq!(io_error(kind).text(), kind.to_string());
    }
}

#[test]
fn no_two_files_of_the_catalog_declare_the_same_code() {
    let mut codes = BTreeSet::new();
    for entry in entries() {
        assert!(codes.insert(entry.code), "{}", entry.code);
    }
}

#[test]
fn only_placeholders_have_braces() {
    for entry in entries() {
        for template in [entry.english, entry.chinese] {
            let known = |name: &str| entry.parameters.contains(&name).then_some("");
            assert!(value::fill(template, known).is_some_and(|text| !text.contains('}')), "{template}");
        }
    }
}

#[test]
fn a_code_counts_only_for_its_own_text() {
    let coded = paused("a: b");

    assert_eq!(resolve("paused by a: b", Some(&coded)), coded);
    assert_eq!(resolve("aborted by ci", Some(&coded)), verbatim("aborted by ci"));
}
