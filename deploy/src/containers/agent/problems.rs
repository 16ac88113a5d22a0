//! Finds the problems of containers, logs them, and reports them to the cluster.

use std::time::Duration;

use kenger_sdk::{Client, Error};
use kenger_types::inventory::ContainerReport;
use kenger_types::limits::RESOURCE_SPEC_MAX_BYTES;
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::{self, Reason};
use kenger_types::resource::ResourceName;
use serde_json::json;
use tokio::time::Instant;

use super::names::Clash;
use super::nodes::Nodes;
use super::placement::Topology;
use super::readiness::{Readiness, Status};
use super::routes::{self, Routes};
use super::view::{Defect, Unusable, View};

/// The log also has the problems that exceed this.
const REPORT_MAX_BYTES: usize = RESOURCE_SPEC_MAX_BYTES - 1_024;
const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A cause may quote a label of any length.
const CAUSE_MAX_CHARS: usize = 400;

pub(super) struct Problems<'a> {
    client: Client,
    agent: ResourceName,
    topology: &'a Topology,
    current: Vec<Problem>,
    reported: Option<(Vec<Problem>, Instant)>,
}

impl<'a> Problems<'a> {
    pub(super) fn new(client: Client, agent: ResourceName, topology: &'a Topology) -> Self {
        Self { client, agent, topology, current: Vec::new(), reported: None }
    }

    pub(super) fn update(&mut self, view: &View, readiness: &Readiness, nodes: &Nodes, routes: &Routes) {
        let mut found = Vec::new();
        // The id is the problem's name, because machines may have containers of the same name.
        let mut add = |id: &str, reason: Reason, remedy| {
            found.push(Problem::new(Subject::Container, id, reason, remedy));
        };

        if let Some(cause) = view.list_error.as_ref().or(view.events_error.as_ref()) {
            let agent = self.agent.as_str();
            add(
                agent,
                reason::engine_unavailable(self.locate(agent), shorten(cause)),
                reason::check_engine(),
            );
        }
        for (id, Unusable { name, defect }) in &view.unusable {
            let name = self.locate(name);
            match defect {
                Defect::Label(cause) => {
                    add(id, reason::container_label_invalid(name, shorten(cause)), reason::correct_label());
                }
                Defect::Unreadable(cause) => add(
                    id,
                    reason::container_not_registered(name, shorten(cause)),
                    reason::recreate_container(),
                ),
            }
        }
        for (id, container) in view.containers.iter().filter(|(_, container)| container.lacks_address) {
            add(
                id,
                reason::container_lacks_address(self.locate(&container.name)),
                reason::allow_nonlocal_bind(),
            );
        }

        for (id, container) in view.containers.iter().filter(|(_, container)| container.is_running) {
            let name = &self.locate(&container.name);
            match &container.placement {
                None => add(
                    id,
                    reason::container_unreachable(name),
                    reason::join_network(&self.topology.networks[0]),
                ),
                Some(placement) if placement.is_unpublished => {
                    add(id, reason::container_unpublished(name), reason::publish_port(placement.port.get()));
                }
                Some(_) => {}
            }
            match readiness.status(container) {
                _ if routes.in_maintenance.contains(&container.labels.namespace) => {}
                _ if container.is_unhealthy() => {
                    add(
                        id,
                        reason::container_not_ready(name, "its HEALTHCHECK fails"),
                        reason::check_container(),
                    );
                }
                Status::Failing(cause) => {
                    add(id, reason::container_not_ready(name, shorten(&cause)), reason::check_container());
                }
                Status::AwaitsCheck(interval) => {
                    add(id, reason::container_awaits_check(name, interval.as_secs()), reason::check_sooner());
                }
                Status::Starting | Status::Ready(_) => {}
            }
            if let Some(((key, _), (cause, remedy))) =
                routes::claims(container).find_map(|claim| routes.rejected.get_key_value(&claim))
            {
                add(id, reason::container_route_rejected(name, key, shorten(cause)), remedy.clone());
            }
        }
        for (run, cause) in nodes.rejections() {
            if let Some((id, container)) = view.containers.get_key_value(&run.container_id) {
                let reason = reason::container_not_registered(self.locate(&container.name), shorten(cause));
                add(id, reason, reason::recreate_container());
            }
        }
        for Clash { name, network, caller, own, own_id, foreign } in view.clashes.iter() {
            let clash = reason::container_name_clash(self.locate(caller), name, own, foreign, network);
            add(own_id, clash, reason::rename_service(name));
        }

        if found != self.current {
            for problem in found.iter().filter(|problem| !self.current.contains(problem)) {
                tracing::warn!("{}; {}", problem.reason, problem.remedy);
            }
            self.current = found;
        }
    }

    fn locate(&self, name: &str) -> String {
        self.topology.address.map_or_else(|| name.to_owned(), |address| format!("{name} ({address})"))
    }

    /// Reports the problems if they have changed, or before they expire.
    pub(super) async fn report(&mut self) -> Result<(), Error> {
        let is_due = match &self.reported {
            None => true,
            Some((reported, at)) if *reported != self.current => at.elapsed() >= REPORT_INTERVAL_MIN,
            Some((reported, at)) => !reported.is_empty() && at.elapsed() >= ContainerReport::LIFETIME / 3,
        };
        if !is_due {
            return Ok(());
        }

        let mut bytes = 0;
        let fitting = self.current.iter().take_while(|problem| {
            bytes += json!(problem).to_string().len();
            bytes <= REPORT_MAX_BYTES
        });
        self.client
            .report_containers(&ContainerReport::new(self.agent.clone(), fitting.cloned().collect()))
            .await?;
        self.reported = Some((self.current.clone(), Instant::now()));
        Ok(())
    }
}

fn shorten(cause: &str) -> String {
    match cause.char_indices().nth(CAUSE_MAX_CHARS) {
        Some((end, _)) => format!("{}…", &cause[..end]),
        None => cause.to_owned(),
    }
}
