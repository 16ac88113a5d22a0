//! Names what a successful release or rollback has not achieved.

use std::time::Duration;

use super::attempt::Attempt;
use super::judging::crashes;
use super::{neighbors, one_shots};
use crate::containers::metadata;
use crate::containers::release::session::{Session, is_node_of};
use crate::process::terminal::warn;
use crate::{CommandError, Result, eventually};

/// The agent creates a route just after it has registered the first node.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn name_what_is_left(attempt: &Attempt<'_>) -> Result<()> {
    let Attempt { session, plan, new, old, .. } = attempt;
    let service = attempt.service();
    let (own, others) = session.partition_nodes(new).await?;
    if own.is_empty() {
        warn(&format!("no gateway reaches {}; see `kengerctl cluster status`", service.name));
    }
    for node in others.iter().filter(|node| node.held && !old.iter().any(|old| is_node_of(node, old))) {
        let name = node.metadata.get(metadata::CONTAINER_NAME).unwrap_or("a node");
        warn(&format!("{name} at {} is on standby; run this command there too", node.host));
    }
    let started = Vec::from_iter(plan.companions.started(&plan.companions.lasting()).cloned());
    for failure in crashes::find_failures(service, &started).await? {
        warn(&failure.problem);
    }
    for one_shot in one_shots::started(attempt).await? {
        if let Some(problem) = one_shots::problem(&one_shot) {
            let command = service.flags.compose_line(&["up", "-d", "--no-deps", one_shot.service()]);
            warn(&format!("{problem}. To run it again: {command}"));
        }
    }

    let before = attempt.way_back.as_ref().map(|way_back| way_back.previous.containers()).transpose()?;
    neighbors::warn_of_moved_addresses(attempt, before.as_ref().unwrap_or(old)).await?;
    match attempt.is_rollback() {
        true => warn_of_remaining_edit(attempt).await,
        false => eventually(ROUTE_TIMEOUT, async || check_routes(session).await).await,
    }
}

async fn warn_of_remaining_edit(attempt: &Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    // The dry run of the service does not show whether its companions differ.
    if !attempt.plan.companions.lasting().is_empty()
        || service
            .would_recreate(service.name, attempt.plan.change.replicas)
            .await?
            .is_none_or(|all| !all.is_empty())
    {
        warn(&format!(
            "the Compose file is unchanged; {}, or the next `docker compose up` brings the undone version back",
            service.undo_advice()
        ));
    }
    Ok(())
}

async fn check_routes(Session { service, registry, .. }: &Session<'_>) -> Result<()> {
    let routes = registry.routes().await?;
    match service.labels()?.routes.iter().find(|route| !routes.contains(route)) {
        Some(route) => Err(CommandError::Unavailable(format!(
            "{} has not got the route {route}; see `kengerctl cluster status`",
            registry.namespace
        ))),
        None => Ok(()),
    }
}
