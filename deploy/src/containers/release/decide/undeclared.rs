//! Rejects a release that would have to guess a role, and lists the lines that declare one.

use std::collections::BTreeMap;

use super::scope::Scope;
use super::situation::Situation;
use crate::containers::release::plan::role::Role;
use crate::containers::release::plan::text::table;
use crate::{CommandError, Result};

pub(super) fn check(situation: &Situation<'_>, scope: &Scope) -> Result<()> {
    let Situation { project, snapshot, service, .. } = situation;
    let parts = scope.parts.iter().filter(|(_, part)| part.role == Role::Undeclared && part.changes);
    let names = Vec::from_iter(parts.map(|(name, _)| name.as_str()));
    // A release first gets the missing images, which may turn out to be the same.
    if !names.iter().any(|name| snapshot.containers_of(name).is_empty() || situation.surely_differs(name)) {
        return Ok(());
    }

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for name in &names {
        groups.entry(project.definition(name).restart_declarations()).or_default().push(*name);
    }

    let mut lines = vec![format!(
        "`docker compose up` would create or replace {}, with the code of {service}. Nothing was changed, because only the file \
         can say what a release must do with that",
        names.join(", ")
    )];
    for (restart, names) in groups {
        lines.push(format!("Add one of these lines for {}:", names.join(", ")));
        lines.extend(choices(service, if let [only] = names[..] { only } else { "NAME" }, restart));
    }
    lines.extend(names.iter().flat_map(|name| obstacles(situation, name)));
    // The resolved model does not show that.
    lines.push(
        "A service that copies another with `<<` inherits its line. Undo that there, with `profiles: []`, `depends_on: []` or its \
         own `restart`. With `extends`, write `!override []`"
            .to_owned(),
    );
    Err(CommandError::Usage(lines.join("\n")))
}

fn choices(service: &str, name: &str, [worker, one_shot]: [&str; 2]) -> Vec<String> {
    let awaited = format!("depends_on: {{{name}: {{condition: service_completed_successfully}}}}");
    let rows = [
        ("a worker, which keeps running", name, worker),
        ("a job, which must succeed first", service, &awaited),
        ("a one-shot, which runs beside the start", name, one_shot),
        ("left alone", name, "profiles: [manual]"),
    ];
    table(&rows.map(|(role, service, line)| [role.to_owned(), format!("in {service}"), line.to_owned()]))
}

/// Names the further edits without which Compose would reject one of the lines.
fn obstacles(Situation { project, service, .. }: &Situation<'_>, name: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if project.depends_on(name, service) {
        lines.push(format!("To become a job, {name} must no longer depend on {service}"));
    }

    let required = project.dependants_of(name).filter(|(_, demand)| demand.is_required());
    let dependants = Vec::from_iter(required.map(|(dependant, _)| dependant)).join(", ");
    if !dependants.is_empty() {
        lines.push(format!("To be left alone, {name} must also leave the depends_on of {dependants}"));
    }
    lines
}
