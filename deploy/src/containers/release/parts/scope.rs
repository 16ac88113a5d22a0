//! Decides which services belong to a release: one with the same code changes with it, if `docker compose up` would replace it.

use std::time::Duration;

use kenger_types::ServiceVersion;

use super::companions::fetch_image;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::labels;
use crate::containers::release::project::definition::Order;
use crate::containers::release::project::graph::Project;
use crate::containers::release::project::service::Service;
use crate::containers::release::records::LastOneShots;

/// What a shell reports after SIGKILL and SIGTERM, the signals of `docker stop`.
const STOPPED_EXIT_CODES: [i64; 2] = [137, 143];
/// A service that a release has started as a one-shot remains one while it is migrating, or is restarted after failures. One that runs
/// longer was a worker that had been stopped.
const ONE_SHOT_RUN_MAX: Duration = Duration::from_secs(3600);

/// What a release does with another service that differs from the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It runs, and is replaced.
    Running,
    /// It has exited, and starts again.
    OneShot,
    /// It is only named.
    Left(Exception),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exception {
    /// It is released separately.
    Labelled,
    /// Such as a database.
    OtherCode,
    /// Nothing would hold its requests.
    PublishesPort,
    NeverCreated,
    StoppedByOperator,
    /// Such as an import that an operator has started.
    InactiveProfile,
    /// The old version needs it during the overlap that the file asks for.
    DependencyOfCanary,
    /// [`jobs`](super::jobs) runs or starts it.
    StoppedDependency,
}

pub(crate) fn role(service: &Service<'_>, name: &str) -> Role {
    let containers = service.containers_at_start(name);
    decide(&service.project, service.name, name, &containers, service.is_in_inactive_profile(name))
}

fn decide(
    project: &Project,
    released: &str,
    name: &str,
    containers: &[Container],
    is_inactive: bool,
) -> Role {
    let definition = |name| project.services.get(name).cloned().unwrap_or_default();
    let own = definition(name);
    let dependency = project.dependencies_of(released).into_iter().find(|(needed, _)| needed == name);
    let is_running = containers.iter().any(Container::is_active);

    Role::Left(if labels::has_any(&own.labels) {
        Exception::Labelled
    } else if !project.share_code(name, released) {
        Exception::OtherCode
    } else if own.publishes_port() {
        Exception::PublishesPort
    } else if containers.is_empty() {
        Exception::NeverCreated
    } else if dependency.as_ref().is_some_and(|(_, dependency)| dependency.is_job() || !is_running) {
        Exception::StoppedDependency
    } else if dependency.is_some() && definition(released).order() == Some(Order::StartFirst) {
        Exception::DependencyOfCanary
    } else if is_inactive && containers.iter().all(|container| container.host_config.restart_policy.is_none())
    {
        Exception::InactiveProfile
    } else if is_running {
        return Role::Running;
    } else if containers.iter().any(was_stopped_by_operator) {
        Exception::StoppedByOperator
    } else {
        return Role::OneShot;
    })
}

fn was_stopped_by_operator(container: &Container) -> bool {
    container.host_config.restart_policy.is_permanent()
        || STOPPED_EXIT_CODES.contains(&container.state.exit_code)
        || container.state.status == "paused"
}

/// The services that change with a release.
pub(crate) struct Changes {
    pub(crate) running: Vec<String>,
    pub(crate) one_shots: Vec<String>,
}

/// Adds the services that `docker compose up` would replace.
///
/// A one-shot also counts if it has failed, or if an earlier attempt at the `new_version` has replaced it. Its migration may be
/// incomplete, or undone by a restored backup.
pub(crate) async fn add_outdated(
    changes: &mut Changes,
    service: &Service<'_>,
    new_version: Option<&ServiceVersion>,
    last: Option<&LastOneShots>,
) -> Result<()> {
    let others =
        service.project.services.iter().filter(|(name, own)| *name != service.name && own.has_containers());
    for (name, _) in others {
        let containers = service.containers_at_start(name);
        let last = last.filter(|last| last.names.contains(name));
        let is_one_shot = match role(service, name) {
            Role::Running => last.is_some() && !containers.iter().any(has_run_like_a_worker),
            Role::OneShot => true,
            Role::Left(_) => continue,
        };

        fetch_image(service, name).await?;
        let is_retry = last.is_some_and(|last| Some(&last.version) == new_version);
        let needs_retry = is_one_shot && (is_retry || containers.iter().any(Container::has_failed));
        if needs_retry || service.would_recreate(name, Some(containers.len())).await == Some(true) {
            let list = if is_one_shot { &mut changes.one_shots } else { &mut changes.running };
            list.push(name.clone());
        }
    }
    Ok(())
}

fn has_run_like_a_worker(container: &Container) -> bool {
    container.is_running() && container.time_since_start().is_none_or(|time| time > ONE_SHOT_RUN_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use Exception::*;
    use Role::{Left, OneShot, Running};

    /// `state` has the status, exit code and restart policy of the other service's container.
    fn role_of(web: &Value, other: &Value, state: &str, is_inactive: bool) -> Role {
        let project = json!({"name": "shop", "services": {"web": web, "other": other}});
        let container = match Vec::from_iter(state.split(' '))[..] {
            [status, code, policy] => Some(json!({
                "State": {"Status": status, "ExitCode": code.parse::<i64>().unwrap()},
                "HostConfig": {"RestartPolicy": {"Name": policy}},
            })),
            _ => None,
        };
        let containers = Vec::from_iter(container.map(|container| from_value(container).unwrap()));
        decide(&from_value(project).unwrap(), "web", "other", &containers, is_inactive)
    }

    #[test]
    fn only_a_service_with_the_same_code_and_no_visitors_of_its_own_belongs_to_a_release() {
        let web = json!({"image": "shop", "build": {"context": "."}});
        for (other, expected) in [
            (json!({"image": "shop"}), Running),
            (json!({"build": {"context": "."}}), Running),
            (json!({"image": "shop", "depends_on": {"web": {}}}), Running),
            (json!({"image": "other"}), Left(OtherCode)),
            (json!({"build": {"context": "other"}}), Left(OtherCode)),
            (json!({"image": "shop", "ports": [{"target": 5555}]}), Left(PublishesPort)),
            (json!({"image": "shop", "labels": {"kenger.ns": "admin"}}), Left(Labelled)),
        ] {
            assert_eq!(role_of(&web, &other, "running 0 no", false), expected, "{other}");
        }
    }

    #[test]
    fn what_an_operator_has_stopped_or_started_is_left_alone() {
        let shop = json!({"image": "shop"});
        for (state, is_inactive, expected) in [
            ("restarting 1 always", false, Running),
            ("exited 0 no", false, OneShot),
            ("exited 1 on-failure", false, OneShot),
            ("exited 0 always", false, Left(StoppedByOperator)),
            ("exited 0 unless-stopped", false, Left(StoppedByOperator)),
            ("exited 137 no", false, Left(StoppedByOperator)),
            ("exited 143 no", false, Left(StoppedByOperator)),
            ("paused 0 no", false, Left(StoppedByOperator)),
            ("none", false, Left(NeverCreated)),
            ("running 0 no", true, Left(InactiveProfile)),
            ("running 0 always", true, Running),
        ] {
            assert_eq!(role_of(&shop, &shop, state, is_inactive), expected, "{state} {is_inactive}");
        }
    }

    #[test]
    fn a_running_dependency_changes_unless_the_file_asks_for_a_canary() {
        for (condition, order, state, expected) in [
            ("service_started", None, "running 0 no", Running),
            ("service_healthy", Some("stop-first"), "running 0 no", Running),
            ("service_started", Some("start-first"), "running 0 no", Left(DependencyOfCanary)),
            ("service_started", None, "exited 0 no", Left(StoppedDependency)),
            ("service_completed_successfully", None, "running 0 no", Left(StoppedDependency)),
        ] {
            let web = json!({
                "image": "shop",
                "depends_on": {"other": {"condition": condition}},
                "deploy": {"update_config": {"order": order}},
            });
            assert_eq!(role_of(&web, &json!({"image": "shop"}), state, false), expected, "{web} {state}");
        }
    }
}
