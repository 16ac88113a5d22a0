//! The command `watch`. Writes a line for each change until it is interrupted.

use std::collections::BTreeSet;

use kenger_sdk::{Client, DisconnectReason, Disconnected, Error, Watch, WatchEvent, WatchOptions};
use kenger_types::config::ConfigChange;
use kenger_types::feed::{Change, ChangeEvent, NodeCause, SnapshotEvent};
use kenger_types::token::ReadablePrefixes;
use kenger_types::{ErrorCode, NamespaceName, Revision, secret};
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::WatchArgs;
use crate::error::CommandError;
use crate::output::{Output, count};

/// An event of the feed. As a line of the JSON output, it has its name.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(super) enum Update {
    Snapshot(SnapshotEvent),
    Change(ChangeEvent),
}

impl Update {
    /// Returns the line of the JSON output, if that is the format. As a list does, it needs a choice about secret entries.
    fn json(&self, is_config: bool, output: Output) -> Result<Value, CommandError> {
        if !output.is_json() {
            return Ok(Value::Null);
        }
        if !is_config {
            return Ok(output.conceal(secret::of_splits, self));
        }

        let mut data = json!(self);
        let entries: Vec<_> = match self {
            Self::Snapshot(snapshot) => snapshot
                .config
                .iter()
                .enumerate()
                .map(|(index, it)| (format!("/config/{index}"), it))
                .collect(),
            Self::Change(event) => (event.config.iter().enumerate())
                .filter_map(|(index, change)| match change {
                    ConfigChange::ConfigPut { entry } => Some((format!("/config/{index}/entry"), entry)),
                    ConfigChange::ConfigDeleted { .. } => None,
                })
                .collect(),
        };
        for (pointer, entry) in entries.into_iter().filter(|(_, entry)| entry.secret) {
            output.require_choice(Some(format!("{:?}", entry.key)))?;
            data.pointer_mut(&pointer).into_iter().for_each(|item| *item = output.conceal_entry(entry));
        }
        Ok(data)
    }
}

/// A watch that tells the user about its connection.
pub(super) struct Feed {
    watch: Watch,
    config_prefix: String,
    /// An error is repeated only after the connection has worked again.
    reported: BTreeSet<String>,
    output: Output,
}

impl Feed {
    pub(super) async fn open(
        client: &Client,
        options: WatchOptions,
        output: Output,
    ) -> Result<Self, CommandError> {
        // The watch reports other errors, and retries.
        if let Err(error @ Error::Untrusted { .. }) = client.prefer_responsive().await {
            return Err(error.into());
        }
        let config_prefix = options.config_prefix.clone();
        Ok(Self { watch: client.watch(options)?, config_prefix, reported: BTreeSet::new(), output })
    }

    pub(super) fn readable_prefixes(&self) -> Option<&ReadablePrefixes> {
        self.watch.readable_prefixes()
    }

    /// Waits for a snapshot or a change. Fails only if the registry rejects the watch.
    pub(super) async fn next(&mut self) -> Result<Update, CommandError> {
        loop {
            match self.watch.next().await {
                WatchEvent::Snapshot(snapshot) => return Ok(Update::Snapshot(snapshot)),
                WatchEvent::Change(event) => {
                    if !event.changes.is_empty() || !event.config.is_empty() {
                        return Ok(Update::Change(event));
                    }
                }
                WatchEvent::Connected(connected) => {
                    self.reported.clear();
                    self.output.remark(&format!("watching {}", connected.endpoint));
                    if let Some(prefixes) =
                        self.readable_prefixes().filter(|it| !it.covers(&self.config_prefix))
                    {
                        self.output.remark(&format!(
                            "the token covers only the keys {prefixes}; others are not watched"
                        ));
                    }
                }
                WatchEvent::Bookmark(_) => {}
                WatchEvent::ClusterReplaced { before, now } => {
                    self.output.remark(&format!("cluster {now} has replaced cluster {before}"));
                }
                WatchEvent::Disconnected(failure) => self.report(failure)?,
            }
        }
    }

    /// Each member would reject the request for the same reason, so the command ends. A server without the
    /// path is not a member (a gateway's admin API, for example), and the watch tries the other endpoints.
    fn report(&mut self, Disconnected { endpoint, reason, .. }: Disconnected) -> Result<(), CommandError> {
        match reason {
            DisconnectReason::Refused(error) if error.error != ErrorCode::PathNotFound => {
                Err(Error::Refused { endpoint, error }.into())
            }
            reason => {
                let report = format!("{endpoint}: {reason}; trying again");
                if self.reported.insert(report.clone()) {
                    self.output.remark(&report);
                }
                Ok(())
            }
        }
    }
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
    let namespaces = options.namespaces.clone();
    let is_config = options.config;
    let mut feed = Feed::open(client, options, output).await?;

    let mut changes_left = revisions.unwrap_or(u64::MAX);
    while changes_left > 0 {
        let update = feed.next().await?;
        match &update {
            Update::Snapshot(snapshot) => {
                if output.is_json() {
                    output.line(&update.json(is_config, output)?, String::new)?;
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
            Update::Change(event) => {
                output.line(&update.json(is_config, output)?, || lines(event, output).join("\n"))?;
                changes_left -= 1;
            }
        }
    }
    Ok(())
}

/// Formats each change as a line.
fn lines(event: &ChangeEvent, output: Output) -> Vec<String> {
    let config = event.config.iter().map(|change| config_line(event.revision, change, output));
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

fn config_line(revision: Revision, change: &ConfigChange, output: Output) -> String {
    let (sign, key, what) = match change {
        ConfigChange::ConfigPut { entry } => {
            let sign = if entry.created_at == entry.updated_at { '+' } else { '~' };
            (sign, &entry.key, format!("{} {}", entry.value_type, output.excerpt(entry)))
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
