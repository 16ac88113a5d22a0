//! Ties the patterns to the code that words the reasons.
//!
//! No crate may depend on both the dashboard and the judge or the gateway's checks, so these tests read the producers' string
//! literals. That also reaches the reasons that are hard to provoke.

use std::io::ErrorKind;

use kenger_types::rollout::CAPACITY_REASON;

use super::translate;
use crate::language::Language;
use crate::source::{find_literals, read_literals};

/// A file or the files of a folder, and a string in the first line of each item or statement that words reasons.
const PRODUCERS: &[(&str, &str)] = &[
    ("sdk/internal/judge/src", "fn "),
    ("cluster/src/rollout", "reason: "),
    ("cluster/src/rollout", "let reason = "),
    ("cluster/src/rollout", "const AUTO_ROLLOUT_AUTHOR"),
    ("cluster/state/src/apply/rollout.rs", "reason: "),
    ("cluster/api/src/operations/rollout/steer.rs", "let reason = "),
    ("gateway/src/routing/nodes/check_history.rs", "fn describe("),
    ("gateway/src/routing/nodes/outlier.rs", "Display for Ejection"),
    ("gateway/src/routing/tables/target.rs", "fn problem("),
    ("gateway/src/routing/tables/target.rs", "fn failure("),
    ("gateway/src/routing/tables/namespace/mod.rs", "fn judge("),
    ("gateway/src/routing/tables/namespace/reports.rs", "fn version_health("),
    ("gateway/src/grpc_health.rs", "Display for GrpcHealth"),
    ("gateway/src/dial/transport.rs", "fn explain_tls_error("),
    ("gateway/src/dial/address_filter.rs", "enum BarredAddress"),
    ("sdk/types/src/address.rs", "Display for ForbiddenAddress"),
];

/// Literals that are no clause, each with a clause that it is part of.
const FRAGMENTS: &[(&str, &str)] = &[
    (" or ", "returned 500 or 502"),
    (" ({canary} on {})", "7 of 7 (7 on 7)"),
    ("requests", "7 requests succeeded"),
    ("checks", "7 checks succeeded"),
    ("latency", "`--allow latency`"),
    ("redirects", "`--allow redirects`"),
];

/// Lowercase words that Chinese texts use, too.
const TERMS: &[&str] = &["3xx", "4xx", "5xx", "gRPC", "grpc-status", "grpc.health.v1.Health"];

/// Returns a reason that a format string can produce.
fn example(literal: &str) -> String {
    if let Some((_, clause)) = FRAGMENTS.iter().find(|(fragment, _)| *fragment == literal) {
        return (*clause).to_owned();
    }

    let mut pieces = literal.split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for (name, rest) in pieces.filter_map(|piece| piece.split_once('}')) {
        text += match name {
            "CAPACITY_REASON" => CAPACITY_REASON,
            "kind" => "requests",
            "remedy" => "",
            _ => "7",
        };
        text += rest;
    }
    text
}

/// Returns the translation if English words remain outside of backticks.
fn untranslated(reason: &str) -> Option<String> {
    let chinese = translate(Language::Chinese, reason);
    let prose: String = chinese.split('`').step_by(2).collect();
    let prose = TERMS.iter().fold(prose, |prose, term| prose.replace(term, ""));
    prose.contains(|char: char| char.is_ascii_lowercase()).then(|| format!("{reason:?} → {chinese:?}"))
}

#[test]
fn each_wording_of_a_producer_is_translated() {
    let mut missing = Vec::new();
    for (path, start) in PRODUCERS {
        let found = read_literals(path, start);
        let remains = found.iter().filter_map(|literal| untranslated(&example(literal)));
        missing.extend(remains.map(|text| format!("{path}: {text}")));
    }
    assert!(missing.is_empty(), "add these to reason/patterns.rs:\n{}", missing.join("\n"));
}

#[test]
fn socket_errors_are_translated() {
    for kind in [
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::ConnectionAborted,
        ErrorKind::NotConnected,
        ErrorKind::BrokenPipe,
        ErrorKind::UnexpectedEof,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkUnreachable,
        ErrorKind::NetworkDown,
        ErrorKind::TimedOut,
        ErrorKind::AddrInUse,
        ErrorKind::AddrNotAvailable,
        ErrorKind::PermissionDenied,
        ErrorKind::OutOfMemory,
        ErrorKind::InvalidInput,
        ErrorKind::InvalidData,
        ErrorKind::Unsupported,
        ErrorKind::Other,
    ] {
        assert_eq!(untranslated(&format!("it cannot be checked: {kind}")), None);
    }
}

#[test]
fn a_changed_wording_is_found() {
    let source = "fn reason() {\n    format!(\"no node of {to} is \\\n        up\")\n}\nconst OTHER: &str = \"other\";";
    let found = find_literals(source, "fn ");

    assert_eq!(found, ["no node of {to} is up"]);
    assert!(untranslated(&example(&found[0])).is_some());
    assert_eq!(untranslated(&example("no node of {to} is online")), None);
}
