//! Applies commands to a state. A command is either rejected and changes nothing, or it is carried out whole, at
//! one revision.

mod audit;
mod cluster;
mod config;
mod departed;
mod liveness;
mod namespace;
mod node;
mod outbox;
mod resource;
mod rollout;
mod split;
mod transition;
mod undo;

use rollout::Plan;
use transition::Transition;

use crate::command::{Command, Proposal};
use crate::outcome::{Applied, Output, Rejection};
use crate::schema::Schema;
use crate::state::State;

impl State {
    /// Applies one command. The result depends on `self` and `proposal` alone.
    pub fn apply(&mut self, proposal: &Proposal) -> Applied {
        let Proposal { command, actor, .. } = proposal;
        let static_node = self.static_node_changed_by(command);
        let is_audited = self.schema >= Schema::V4 && (command.is_audited(actor) || static_node.is_some());
        let before = is_audited.then(|| self.clone());

        let mut transition = Transition::new(self, proposal.proposed_at_ms);
        let result = match static_node {
            // Not left to the API, whose state may be older than the node.
            Some(key) if !actor.is_admin() => Err(Rejection::StaticNode(key.to_string())),
            _ => transition.run(command),
        };
        let Transition { revision, changes, config, resources, leases, displaced, .. } = transition;
        debug_assert!(
            result.is_ok()
                || (changes.is_empty() && config.is_empty() && resources.is_empty() && leases.is_empty()),
            "a rejected command must change nothing"
        );

        let mut applied = Applied { revision: self.revision, result, changes, config, resources, leases };
        if applied.has_changes() {
            self.revision = revision;
            applied.revision = revision;
        }
        self.record_displacement(proposal, displaced);
        if let Some(before) = before {
            self.record_audit(&before, proposal, &applied);
        }
        applied
    }
}

impl Transition<'_> {
    fn run(&mut self, command: &Command) -> Result<Output, Rejection> {
        match command {
            Command::AddNamespace { name, description, health_path } => {
                self.add_namespace(name, description, health_path)
            }
            Command::UpdateNamespace { key, new_name, description, health_path, if_revision } => self
                .update_namespace(
                    key,
                    new_name.as_ref(),
                    description.as_ref(),
                    health_path.as_ref(),
                    *if_revision,
                ),
            Command::DeleteNamespace { key, if_revision } => self.delete_namespace(key, *if_revision),
            Command::Register { key, node, create_namespace, if_revision } => {
                self.register(key, node, *create_namespace, *if_revision)
            }
            Command::Deregister { key, if_revision } => self.deregister(key, *if_revision),
            Command::SetWeight { key, weight, if_revision } => self.set_weight(key, *weight, *if_revision),
            Command::UpdateNode { id, patch, if_revision } => self.update_node(*id, patch, *if_revision),
            Command::DeleteNode { id, if_revision } => self.delete_node(*id, *if_revision),
            Command::Expire { offline, delete } => Ok(self.expire(offline, delete)),
            Command::Return { nodes } => Ok(self.bring_back(nodes)),
            Command::MarkHealth { unhealthy, healthy } => Ok(self.mark_health(unhealthy, healthy)),
            Command::Upgrade { schema } => Ok(self.upgrade(*schema)),
            Command::ReplaceCluster { cluster_id } => Ok(self.replace_cluster(*cluster_id)),
            Command::Drain { key, is_draining, if_revision } => self.drain(key, *is_draining, *if_revision),
            Command::Declare { key, declared, if_revision } => self.declare(key, declared, *if_revision),
            Command::Displace { id, if_revision } => self.displace(*id, *if_revision),
            Command::AddConfig { key, value, description, is_secret } => {
                self.add_config(key, value, description, *is_secret)
            }
            Command::UpdateConfig { id, value, description, if_revision, is_secret } => {
                self.update_config(*id, value, description.as_ref(), *is_secret, *if_revision)
            }
            Command::DeleteConfig { id, if_revision } => self.delete_config(*id, *if_revision),
            Command::WriteConfig { writes } => self.write_config(writes),
            Command::SetSplit { key, shares, sticky, rules, if_revision } => {
                self.set_split(key, shares, sticky.as_ref(), rules.as_ref(), *if_revision)
            }
            Command::ClearSplit { key, if_revision } => self.clear_split(key, *if_revision),
            Command::HoldNewVersions { key, first } => self.hold_new_versions(key, first.as_ref()),
            Command::StartRollout {
                services,
                steps,
                settings,
                by,
                again,
                replace,
                if_revision,
                options,
                is_rollback,
            } => {
                let plan = Plan {
                    steps,
                    settings,
                    options,
                    by,
                    again: *again,
                    replace: *replace,
                    is_rollback: *is_rollback,
                };
                self.start_rollouts(services, &plan, *if_revision)
            }
            Command::SteerRollout { key, seen, action, reason, evidence } => {
                self.steer_rollout(key, *seen, *action, reason, evidence)
            }
            Command::AcceptPaths { ns_id, rollout, paths } => self.accept_paths(*ns_id, *rollout, paths),
            Command::DivertPaths { ns_id, rollout, paths } => self.divert_paths(*ns_id, *rollout, paths),
            Command::SubscribeEvents { since } => Ok(self.update_outbox(|outbox| outbox.subscribe(*since))),
            Command::RemoveEvent { id } => Ok(self.update_outbox(|outbox| outbox.remove(*id))),
            Command::WriteResources { writes, create_namespaces } => {
                self.write_resources(writes, *create_namespaces)
            }
            Command::Undo { revision } => self.undo(*revision),
            Command::Checkpoint | Command::RecordEvent { .. } => Ok(Output::Upgraded(self.state.schema)),
        }
    }
}
