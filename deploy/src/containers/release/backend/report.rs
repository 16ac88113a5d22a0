//! Names what a successful release or rollback has not achieved.

use std::time::Duration;

use super::attempt::Attempt;
use super::neighbors;
use crate::containers::metadata;
use crate::containers::release::judging::crashes;
use crate::containers::release::parts::one_shots;
use crate::containers::release::plan::{Plan, Source};
use crate::containers::release::traffic::site::{Site, is_node_of};
use crate::process::terminal::warn;
use crate::{CommandError, Result, eventually};

/// The agent creates a route just after it has registered the first node.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn name_what_is_left(attempt: &Attempt<'_>) -> Result<()> {
    let site = attempt.site;
    let service = &site.service;
    let Plan { new, old, companions, source, .. } = &attempt.plan;
    let (own, others) = site.partition_nodes(new).await?;
    if own.is_empty() {
        warn(&format!("no gateway reaches {}; see `kengerctl cluster status`", service.name));
    }
    for node in others.iter().filter(|node| node.held && !old.iter().any(|old| is_node_of(node, old))) {
        let name = node.metadata.get(metadata::CONTAINER_NAME).unwrap_or("a node");
        warn(&format!("{name} at {} is on standby; run this command there too", node.host));
    }
    for name in &companions.all() {
        if let Some(failure) = crashes::find_failure(service, std::slice::from_ref(name)).await? {
            warn(&failure.problem);
        }
    }
    for name in companions.one_shots.iter().filter(|_| matches!(source, Source::File)) {
        if let Some(problem) = service.containers_of(name).await?.iter().find_map(one_shots::problem) {
            let command = service.flags.compose_line(&["up", "-d", "--no-deps", name]);
            warn(&format!("{problem}. To run it again: {command}"));
        }
    }

    let before = attempt.way_back.as_ref().map(|way_back| way_back.previous.containers()).transpose()?;
    neighbors::warn_of_moved_addresses(service, before.as_ref().unwrap_or(old), companions).await?;
    match source {
        Source::File => eventually(ROUTE_TIMEOUT, async || check_routes(site).await).await,
        Source::Record(_) => Ok(()),
    }
}

async fn check_routes(Site { labels, registry, .. }: &Site<'_>) -> Result<()> {
    let routes = registry.routes().await?;
    match labels.routes.iter().find(|route| !routes.contains(route)) {
        Some(route) => Err(CommandError::Unavailable(format!(
            "{} has not got the route {route}; see `kengerctl cluster status`",
            registry.namespace
        ))),
        None => Ok(()),
    }
}
