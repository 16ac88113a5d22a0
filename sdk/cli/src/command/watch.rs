//! The command `watch`. Writes a line for each change until it is interrupted.

use std::collections::BTreeSet;

use kenger_sdk::{Client, DisconnectReason, Disconnected, Error, WatchEvent, WatchOptions};
use kenger_types::config::ConfigChange;
use kenger_types::feed::{Change, ChangeEvent, NodeCause, SnapshotEvent};
use kenger_types::{ErrorCode, NamespaceName, Revision};
use serde::Serialize;

use crate::args::WatchArgs;
use crate::error::CommandError;
use crate::output::config_value::excerpt;
use crate::output::{Output, count};

/// A line of the JSON output: an event of the feed with its name.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Line<'a> {
    Snapshot(&'a SnapshotEvent),
    Change(&'a ChangeEvent),
}

pub(super) async fn run(client: &Client, args: WatchArgs, output: Output) -> Result<(), CommandError> {
    let options = WatchOptions {
        namespaces: args.ns.concat(),
        from_leader: args.from_leader,
        last_revision: args.since,
        stale: args.stale.stale,
        ..WatchOptions::default()
    };
    follow(client, options, args.count, output).await
}

/// Writes changes, for as many `revisions`, or until the program is interrupted.
pub(super) async fn follow(
    client: &Client,
    options: WatchOptions,
    revisions: Option<u64>,
    output: Output,
) -> Result<(), CommandError> {
    // The watch reports other errors, and retries.
    if let Err(error @ Error::Untrusted { .. }) = client.prefer_responsive().await {
        return Err(error.into());
    }
    let (namespaces, is_config) = (options.namespaces.clone(), options.config);
    let mut watch = client.watch(options)?;
    // An error is repeated only after the connection has worked again.
    let mut reported = BTreeSet::new();
    let mut changes_left = revisions.unwrap_or(u64::MAX);
    while changes_left > 0 {
        match watch.next().await {
            WatchEvent::Connected(connected) => {
                reported.clear();
                output.remark(&format!("watching {}", connected.endpoint));
                if let Some(prefixes) = watch.readable_prefixes().filter(|it| !it.covers_all()) {
                    output.remark(&format!(
                        "the token covers only the keys {prefixes}; others are not watched"
                    ));
                }
            }
            WatchEvent::Bookmark(_) => {}
            WatchEvent::ClusterReplaced { before, now } => {
                output.remark(&format!("cluster {now} has replaced cluster {before}"));
            }
            // Each member would refuse the request for the same reason, so the command ends. A server without the
            // path is not a member (a gateway's admin API, for example), and the watch tries the other endpoints.
            WatchEvent::Disconnected(Disconnected { endpoint, reason, .. }) => match reason {
                DisconnectReason::Refused(error) if error.error != ErrorCode::PathNotFound => {
                    return Err(Error::Refused { endpoint, error }.into());
                }
                reason => {
                    let report = format!("{endpoint}: {reason}; trying again");
                    if reported.insert(report.clone()) {
                        output.remark(&report);
                    }
                }
            },
            WatchEvent::Snapshot(snapshot) => {
                if output.is_json() {
                    output.line(&Line::Snapshot(&snapshot), String::new)?;
                } else if is_config {
                    let entries = snapshot.config.len();
                    output.remark(&format!(
                        "at revision {}: configuration entries: {entries}",
                        snapshot.revision
                    ));
                } else {
                    let nodes = count(snapshot.nodes.len() as u64, "node");
                    let pools = count(snapshot.namespaces.len() as u64, "namespace");
                    output.remark(&format!("at revision {}: {nodes} in {pools}", snapshot.revision));
                }
                let exists = |name: &NamespaceName| {
                    snapshot.namespaces.iter().any(|namespace| namespace.name == *name)
                };
                for missing in namespaces.iter().filter(|name| !exists(name)) {
                    output.remark(&format!("there is no namespace {missing:?} yet; waiting for it"));
                }
            }
            // Only the configuration has changed, which this watch does not follow.
            WatchEvent::Change(event) if event.changes.is_empty() && event.config.is_empty() => {}
            WatchEvent::Change(event) => {
                output.line(&Line::Change(&event), || lines(&event).join("\n"))?;
                changes_left -= 1;
            }
        }
    }
    Ok(())
}

/// Formats each change as a line.
fn lines(event: &ChangeEvent) -> Vec<String> {
    let config = event.config.iter().map(|change| config_line(event.revision, change));
    event.changes.iter().map(|change| line(event.revision, change)).chain(config).collect()
}

fn line(revision: Revision, change: &Change) -> String {
    let (sign, ns, what) = match change {
        Change::NamespacePut { namespace } => {
            let sign = if namespace.mod_revision == revision && namespace.created_at == namespace.updated_at {
                '+'
            } else {
                '~'
            };
            (sign, &namespace.name, format!("namespace, health path {}", namespace.health_path))
        }
        Change::NamespaceDeleted { name, .. } => ('-', name, "namespace".to_owned()),
        Change::NodePut { cause, node } => {
            let sign = if node.created_at == node.updated_at { '+' } else { '~' };
            let version =
                node.metadata.version().map_or_else(String::new, |version| format!(", version {version}"));
            let (address, cause) = (node.host.authority(node.port), cause_text(*cause));
            (sign, &node.ns, format!("{address} {}, weight {}{version} ({cause})", node.status, node.weight))
        }
        Change::NodeDeleted { cause, ns, host, port, .. } => {
            ('-', ns, format!("{} ({})", host.authority(*port), cause_text(*cause)))
        }
    };
    format!("{revision:>8} {sign} {ns:<16} {what}")
}

fn config_line(revision: Revision, change: &ConfigChange) -> String {
    let (sign, key, what) = match change {
        ConfigChange::ConfigPut { entry } => {
            let sign = if entry.created_at == entry.updated_at { '+' } else { '~' };
            (sign, &entry.key, format!("{} {}", entry.value_type, excerpt(&entry.value)))
        }
        ConfigChange::ConfigDeleted { key, .. } => ('-', key, "deleted".to_owned()),
    };
    format!("{revision:>8} {sign} {key:<16} {what}")
}

fn cause_text(cause: NodeCause) -> &'static str {
    match cause {
        NodeCause::Registered => "registered",
        NodeCause::Deregistered => "deregistered",
        NodeCause::Weight => "weight set",
        NodeCause::Updated => "updated",
        NodeCause::Deleted => "deleted",
        NodeCause::Expired => "expired",
        NodeCause::Returned => "returned",
        NodeCause::NamespaceRenamed => "namespace renamed",
    }
}
