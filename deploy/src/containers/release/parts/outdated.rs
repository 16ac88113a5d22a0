//! Names the services that a release or a rollback leaves on another version.

use super::companions::Companions;
use super::scope::{self, Exception, Role};
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::project::service::Service;
use crate::process::terminal::{say, warn};

#[derive(Default)]
struct Group<'a> {
    /// Those that the operator may want to update.
    names: Vec<&'a str>,
    descriptions: Vec<String>,
}

/// Names the services that `docker compose up` would replace or create, but this release does not. Each kind gets one line.
pub(crate) async fn name_before_release(service: &Service<'_>, companions: &Companions) -> Result<()> {
    let [mut own, mut labelled, mut foreign] = <[Group<'_>; 3]>::default();
    for (name, definition) in &service.project.services {
        if name == service.name || companions.contains(name) || !definition.has_containers() {
            continue;
        }
        let Some(difference) = difference(service, name).await? else { continue };

        let role = scope::role(service, name);
        let (group, reason) = match role {
            Role::Left(Exception::Labelled) => (&mut labelled, ""),
            Role::Left(Exception::OtherCode) => (&mut foreign, ""),
            Role::Left(Exception::NeverCreated) => (&mut own, ""),
            Role::Left(Exception::PublishesPort) => (&mut own, "; publishes a port"),
            Role::Left(Exception::StoppedByOperator) => (&mut own, "; was stopped"),
            Role::Left(Exception::InactiveProfile) => (&mut own, "; in an inactive profile"),
            Role::Left(Exception::DependencyOfCanary) => (&mut own, "; a dependency, with start-first"),
            Role::Left(Exception::StoppedDependency) => (&mut own, "; a stopped dependency"),
            Role::Running | Role::OneShot => (&mut own, "; changes only with the released service"),
        };
        // The command would start what an operator has stopped, and kill an import.
        if !matches!(role, Role::Left(Exception::StoppedByOperator | Exception::InactiveProfile)) {
            group.names.push(name);
        }
        group.descriptions.push(format!("{name} ({difference}{reason})"));
    }

    let update = |group: &Group<'_>| {
        let command =
            service.flags.compose_line(&[&["up", "-d", "--no-deps"], group.names.as_slice()].concat());
        let advice = if group.names.is_empty() { String::new() } else { format!(". To update: {command}") };
        format!("{}{advice}", group.descriptions.join(", "))
    };
    if !own.descriptions.is_empty() {
        warn(&format!("parts of the application stay as they are: {}", update(&own)));
    }
    if !labelled.names.is_empty() {
        let commands = Vec::from_iter(labelled.names.iter().map(|name| service.flags.release_line(&[name])));
        say(&format!(
            "released separately: {}. To update: {}",
            labelled.descriptions.join(", "),
            commands.join(" && ")
        ));
    }
    if !foreign.names.is_empty() {
        say(&format!("not part of this release: {}", update(&foreign)));
    }
    Ok(())
}

/// Says how the file differs from a service's containers, if it does.
async fn difference(service: &Service<'_>, name: &str) -> Result<Option<&'static str>> {
    let containers = service.containers_of(name).await?;
    let Some(first) = containers.first() else {
        return Ok((!service.is_in_inactive_profile(name)).then_some("has no container"));
    };

    let image = service.project.image_of(name);
    // The dry run may fail without the image.
    if !service.would_recreate(name, None).await.unwrap_or(first.config.image != image) {
        return Ok(None);
    }
    let has_image = service.host.image(&image).await.is_ok_and(|image| image.id == first.image);
    Ok(Some(if has_image { "changed settings" } else { "changed image" }))
}

/// Names the services with the same code that keep the version of the `undone` containers. `restored` describes those that serve now.
pub(crate) fn name_after_rollback(
    service: &Service<'_>,
    companions: &Companions,
    undone: &[Container],
    restored: &Container,
) {
    let created = |container: &Container| humantime::parse_rfc3339(&container.created).ok();
    let is_newer = |container: &Container| {
        undone.iter().any(|undone| {
            (container.image == undone.image && container.image != restored.image)
                || created(container) > created(undone)
        })
    };

    let handled = companions.all();
    let names = service.project.services.keys().filter(|name| {
        *name != service.name
            && !handled.contains(name)
            && service.project.share_code(name, service.name)
            && (companions.one_shots.contains(name) || service.running_at_start(name).iter().any(is_newer))
    });
    let names = Vec::from_iter(names.map(String::as_str));
    if !names.is_empty() {
        warn(&format!("these services stay on the newer version: {}", names.join(", ")));
    }
}
