//! Writes the audit record of a command by comparing the states before and after it, so no command has audit code.

use std::collections::BTreeSet;

use kenger_types::feed::{Change, NodeCause};
use kenger_types::{Namespace, NamespaceName, Node};

use crate::actor::Actor;
use crate::audit::{AuditEvent, AuditRecord, Delta, Retention, Subject, Target, Value};
use crate::command::{Command, NodeSpec, Proposal, RolloutAction};
use crate::outcome::Applied;
use crate::resource::is_audited;
use crate::state::State;

impl State {
    /// Records how `proposal` has turned `before` into this state, unless it has changed nothing.
    pub(super) fn record_audit(&mut self, before: &State, proposal: &Proposal, applied: &Applied) {
        let Proposal { proposed_at_ms, command, actor } = proposal;
        let targets = self.targets(before, actor, applied);
        let mut deltas: Vec<_> =
            targets.into_iter().filter_map(|target| self.delta(before, target)).collect();
        deltas.extend(self.event(before, command).map(Delta::from));
        deltas.extend(self.accepted_paths(before, command));
        if deltas.is_empty() {
            return;
        }

        let operation = actor.client().and_then(|client| client.operation.as_deref());
        let record = AuditRecord {
            id: self.audit.next_id(),
            revision: applied.has_changes().then_some(applied.revision),
            at_ms: *proposed_at_ms,
            actor: actor.clone(),
            action: operation.unwrap_or_else(|| action(command)).to_owned(),
            undoes: if let Command::Undo { revision } = command { Some(*revision) } else { None },
            retention: retention(command, &deltas),
            deltas,
            is_superseded: false,
        };
        self.audit.push(record, self.schema);
    }

    /// Records the nodes that `proposal` has removed because another namespace has taken over their addresses.
    pub(super) fn record_displacement(&mut self, proposal: &Proposal, deltas: Vec<Delta>) {
        if deltas.is_empty() {
            return;
        }
        let record = AuditRecord {
            id: self.audit.next_id(),
            revision: Some(self.revision),
            at_ms: proposal.proposed_at_ms,
            actor: proposal.actor.clone(),
            action: "node/displace".to_owned(),
            undoes: None,
            retention: Retention::Routine,
            deltas,
            is_superseded: false,
        };
        self.audit.push(record, self.schema);
    }

    /// Returns the objects that may have changed.
    fn targets(&self, before: &State, actor: &Actor, applied: &Applied) -> BTreeSet<Target> {
        let mut targets = BTreeSet::new();
        let mut add = |ns: Option<&NamespaceName>, subjects: &[Subject]| {
            let namespace = ns.and_then(|ns| self.namespace(ns).or_else(|| before.namespace(ns)));
            let ns_id = namespace.map(|namespace| namespace.id);
            targets.extend(subjects.iter().map(|subject| Target { ns_id, subject: subject.clone() }));
        };

        for change in &applied.changes {
            match change {
                Change::NamespacePut { namespace: Namespace { name, .. } }
                | Change::NamespaceDeleted { name, .. } => {
                    add(Some(name), &[Subject::Namespace, Subject::Rollout, Subject::Split]);
                }
                // Side effects on other nodes than the one that the command names.
                Change::NodePut { cause: NodeCause::NamespaceRenamed, .. }
                | Change::NodeDeleted { cause: NodeCause::Expired | NodeCause::Registered, .. } => {}
                Change::NodePut { node: Node { ns, host, port, .. }, .. }
                | Change::NodeDeleted { ns, host, port, .. } => {
                    add(
                        Some(ns),
                        &[Subject::Node(host.clone(), *port), Subject::Weight(host.clone(), *port)],
                    );
                }
            }
        }

        for effect in &applied.config {
            add(None, &[Subject::Config(effect.record().key.clone())]);
        }

        for effect in &applied.resources {
            let record = effect.record();
            if is_audited(&record.key, record.descriptor, actor) {
                let name = record.owner().is_none().then(|| record.key.name.clone());
                add(record.owner(), &[Subject::Resource(record.key.kind.clone(), name)]);
            }
        }
        targets
    }

    fn delta(&self, earlier: &State, target: Target) -> Option<Delta> {
        let before = earlier.value_of(&target);
        let after = self.value_of(&target);
        if target.subject.is_same(before.as_ref(), after.as_ref()) {
            return None;
        }

        let namespace = self.namespace_of(&target).or_else(|| earlier.namespace_of(&target));
        Some(Delta { ns: namespace.map(|namespace| namespace.name.clone()), target, before, after })
    }

    /// Returns a delta for each path that a command has accepted. As a part of the rollout's value, every step would repeat them.
    fn accepted_paths(&self, before: &State, command: &Command) -> Vec<Delta> {
        let Command::AcceptPaths { ns_id, .. } = command else { return Vec::new() };
        let Some((old, new)) = before.namespace_by_id(*ns_id).zip(self.namespace_by_id(*ns_id)) else {
            return Vec::new();
        };

        let delta = |path: &String| Delta {
            target: Target {
                ns_id: Some(*ns_id),
                subject: Subject::Event { kind: "path".to_owned(), name: path.clone() },
            },
            ns: Some(new.name.clone()),
            before: None,
            after: Some(Value::Text("accepted".to_owned())),
        };
        new.rollout_options.accepted.difference(&old.rollout_options.accepted).map(delta).collect()
    }

    /// Returns the change of a command that has no effects for subscribers.
    fn event(&self, before: &State, command: &Command) -> Option<AuditEvent> {
        match command {
            Command::RecordEvent { event, .. } => Some(event.clone()),
            Command::ReplaceCluster { cluster_id } if self.replaces != before.replaces => Some(AuditEvent {
                kind: "cluster".to_owned(),
                name: cluster_id.to_string(),
                before: None,
                after: Some("replaced".to_owned()),
            }),
            _ => None,
        }
    }
}

/// Names a command that no client has requested.
fn action(command: &Command) -> &'static str {
    match command {
        Command::SteerRollout { action, .. } => match action {
            RolloutAction::Run => "rollout/resume",
            RolloutAction::Advance { .. } | RolloutAction::AdvanceToLast { .. } => "rollout/promote",
            RolloutAction::Block => "rollout/block",
            RolloutAction::Pause => "rollout/pause",
            RolloutAction::RollBack => "rollout/rollback",
            RolloutAction::Abort => "rollout/abort",
        },
        Command::StartRollout { .. } => "rollout/start",
        Command::SetSplit { .. } | Command::HoldNewVersions { .. } => "split/set",
        Command::RecordEvent { .. } => "cluster/change",
        other => other.name(),
    }
}

fn retention(command: &Command, deltas: &[Delta]) -> Retention {
    match command {
        Command::RecordEvent { retention, .. } => *retention,
        Command::Register { node: NodeSpec { is_static: false, .. }, .. }
        | Command::Deregister { .. }
        | Command::Drain { .. }
        | Command::Declare { .. }
        | Command::SteerRollout {
            seen: Some(_), action: RolloutAction::Block | RolloutAction::Run, ..
        } => Retention::Routine,
        Command::ReplaceCluster { .. } => Retention::Security,
        _ if deltas.iter().any(is_for_cluster_admins) => Retention::Security,
        _ if deltas.iter().any(|delta| matches!(delta.target.subject, Subject::Config(_))) => {
            Retention::Config
        }
        _ => Retention::General,
    }
}

fn is_for_cluster_admins(delta: &Delta) -> bool {
    let is_private = delta.descriptor().is_some_and(|descriptor| !descriptor.visibility.is_public());
    delta.target.ns_id.is_none() && (is_private || delta.is_secret())
}
