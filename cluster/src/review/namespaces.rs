//! The hazards of renaming and deleting a namespace.

use kenger_state::Output;
use kenger_types::reason;
use kenger_types::review::Hazard;

use super::Preview;

pub(super) fn hazard(Preview { before, output, .. }: &Preview) -> Option<Hazard> {
    match output {
        Output::Namespace(renamed) => {
            let old = before.namespace_by_id(renamed.id).filter(|old| old.name != renamed.name)?;
            // A node that is offline may only have lost the registry.
            let has_heartbeats = before.nodes_of(old.id).any(|node| !node.is_static);
            has_heartbeats.then(|| {
                let reason = reason::renames_live_namespace(&old.name, &renamed.name);
                Hazard::new(reason, &[&old.name, &renamed.name], reason::move_nodes_first())
            })
        }
        Output::NamespaceDeleted(deleted, 1..) => {
            let (nodes, online) = before.counts(deleted.id);
            let reason = reason::deletes_nodes(&deleted.name, nodes, online);
            Some(Hazard::new(reason, &[&deleted.name], reason::stop_nodes_first()))
        }
        _ => None,
    }
}
