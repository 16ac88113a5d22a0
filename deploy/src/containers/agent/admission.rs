//! Keeps a container out of a namespace that another Compose project uses for another service, such as a staging copy out of
//! production's. It would be rolled out as that service's next version.
//!
//! The decision lasts as long as the container, so that it does not take over while the other project is down.

use std::collections::BTreeMap;

use super::view::{Defect, Labelled, Unusable, View};
use crate::containers::context::Record;

/// By container id: `None` if it is admitted, or else the container that had its namespace.
pub(super) type Decisions = BTreeMap<String, Option<String>>;

/// Returns the view with only the admitted containers. The others are unusable.
pub(super) fn admit(mut view: View, record: &mut Record<Decisions>) -> View {
    let mut decisions = record.get().clone();
    if view.is_complete {
        decide(&view, &mut decisions);
        if let Err(error) = record.set(decisions.clone()) {
            tracing::warn!("{}", error.describe().0);
        }
    }

    view.containers.retain(|id, container| match decisions.get(id) {
        Some(Some(other)) if container.is_running => {
            let cause = format!(
                "kenger.ns={} was taken by {other} of another project; choose another name, or remove that project and recreate this container",
                container.labels.namespace
            );
            view.unusable.insert(id.clone(), Unusable { name: container.name.clone(), defect: Defect::Label(cause) });
            false
        }
        Some(other) => other.is_none(),
        None => container.project.is_none() || !container.is_running,
    });
    view
}

fn decide(view: &View, decisions: &mut Decisions) {
    decisions.retain(|id, _| view.containers.contains_key(id) || view.unusable.contains_key(id));
    let mut new = Vec::from_iter(view.containers.iter().filter(|(id, container)| {
        container.is_running && container.project.is_some() && !decisions.contains_key(*id)
    }));
    new.sort_by_key(|(_, container)| &container.run.started_at);

    for (id, container) in new {
        let mut rivals = view.containers.iter().filter(|(_, other)| collide(container, other));
        let admitted = rivals.find(|(id, _)| decisions.get(*id) == Some(&None));
        decisions.insert(id.clone(), admitted.map(|(_, other)| other.name.clone()));
    }
}

/// With the same routes, two projects mean the same service, as after the renaming of a directory.
fn collide(one: &Labelled, other: &Labelled) -> bool {
    one.labels.namespace == other.labels.namespace
        && one.project != other.project
        && one.labels.routes != other.labels.routes
}
