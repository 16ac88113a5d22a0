//! Decides whether two versions of a service may run concurrently, and explains the decision.

use std::collections::BTreeSet;

use super::definition::{Definition, Order};
use crate::machine::compose::container::{Container, Mount};
use crate::machine::{CommandError, Result};

/// What speaks against an overlap.
pub(super) struct Hazards {
    chosen: Option<Order>,
    obstacle: Option<String>,
    dependants: Vec<String>,
    /// By their paths in the container.
    anonymous_volumes: BTreeSet<String>,
    writable_mounts: BTreeSet<String>,
    replicas: usize,
}

impl Hazards {
    /// `model` describes the new containers.
    pub(super) fn find(
        definition: &Definition,
        dependants: Vec<String>,
        model: &Container,
        existing: &[Container],
        replicas: usize,
    ) -> Self {
        let path = |mount: &Mount| mount.destination.clone();
        let all = existing.iter().chain([model]).flat_map(|container| &container.mounts);
        let shared =
            model.mounts.iter().filter(|mount| mount.is_writable_data() && !mount.is_anonymous_volume());
        Self {
            chosen: definition.order(),
            obstacle: definition.obstacle(),
            dependants,
            anonymous_volumes: all.filter(|mount| mount.is_anonymous_volume()).map(path).collect(),
            writable_mounts: shared.map(path).collect(),
            replicas,
        }
    }

    /// Fails if the file asks for an overlap that is impossible.
    pub(super) fn check(&self, service: &str) -> Result<()> {
        match (self.chosen, &self.obstacle) {
            (Some(Order::StartFirst), Some(obstacle)) => Err(CommandError::Usage(format!(
                "{service} has `order: start-first`, but cannot run twice with {obstacle}; remove one of the two"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the order and its reason.
    pub(super) fn decide(&self) -> (Order, String) {
        let reason = if let Some(obstacle) = &self.obstacle {
            format!("it cannot run twice with {obstacle}")
        } else if let Some(order) = self.chosen {
            return (order, "the file says so".to_owned());
        } else if let Some(dependant) = self.dependants.first() {
            format!("{dependant} depends on it")
        } else if let Some(path) = self.anonymous_volumes.first() {
            format!("it has an anonymous volume at {path}")
        } else if let Some(path) = self.writable_mounts.first() {
            if self.replicas > 1 {
                return (Order::StartFirst, format!("its replicas already share {path}"));
            }
            format!("its only replica can write to {path}")
        } else {
            return (Order::StartFirst, "it has no writable mount and no dependant".to_owned());
        };
        (Order::StopFirst, reason)
    }

    /// Returns one line with the order, its reason, and the alternative.
    pub(super) fn explain(&self, service: &str) -> String {
        let setting = |order: Order| format!("`deploy: {{update_config: {{order: {order}}}}}`");
        let effects = self.effects_of_overlap();
        match self.decide() {
            (Order::StartFirst, reason) => format!(
                "{service}: start-first, because {reason}. The versions overlap{effects}. To let requests wait instead, \
                 without a canary, set {}",
                setting(Order::StopFirst)
            ),
            (Order::StopFirst, reason) => format!(
                "{service}: stop-first, because {reason}. Requests wait, and there is no canary. For one, {}set {}; the \
                 versions then overlap{effects}",
                if self.obstacle.is_some() { "remove that and " } else { "" },
                setting(Order::StartFirst)
            ),
        }
    }

    fn effects_of_overlap(&self) -> String {
        let list = |paths: &BTreeSet<String>| Vec::from_iter(paths.iter().map(String::as_str)).join(", ");
        let effects = [
            ("both write to", list(&self.writable_mounts)),
            ("the new one leaves behind the data in", list(&self.anonymous_volumes)),
            (
                "the address changes, which can break these unless their depends_on has `restart: true`:",
                self.dependants.join(", "),
            ),
        ];
        let present = effects.iter().filter(|(_, names)| !names.is_empty());
        Vec::from_iter(present.map(|(effect, names)| format!(", and {effect} {names}"))).concat()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use Order::{StartFirst, StopFirst};

    fn hazards(file: &Value, mounts: &[&Value], dependants: &[&str], replicas: usize) -> Hazards {
        let model = from_value(json!({"Mounts": mounts})).unwrap();
        let dependants = dependants.iter().map(ToString::to_string).collect();
        Hazards::find(&from_value(file.clone()).unwrap(), dependants, &model, &[], replicas)
    }

    fn mount(kind: &str, name: &str, path: &str, is_writable: bool) -> Value {
        json!({"Type": kind, "Name": name, "Destination": path, "RW": is_writable})
    }

    #[test]
    fn versions_overlap_only_where_the_file_shows_that_it_is_safe() {
        let plain = json!({});
        let order = |order| json!({"deploy": {"update_config": {"order": order}}});
        let named = mount("volume", "data", "/data", true);
        let anonymous = mount("volume", &"a".repeat(64), "/wiki", true);

        for (hazards, expected) in [
            (hazards(&plain, &[], &[], 1), StartFirst),
            (hazards(&plain, &[&mount("bind", "", "/app", false)], &[], 1), StartFirst),
            (hazards(&plain, &[&mount("tmpfs", "", "/tmp", true)], &[], 1), StartFirst),
            (hazards(&plain, &[&named], &[], 2), StartFirst),
            (hazards(&order("start-first"), &[&named, &anonymous], &["nginx"], 1), StartFirst),
            (hazards(&plain, &[&named], &[], 1), StopFirst),
            (hazards(&plain, &[&mount("bind", "", "/app", true)], &[], 1), StopFirst),
            (hazards(&plain, &[&anonymous], &[], 2), StopFirst),
            (hazards(&plain, &[], &["nginx"], 2), StopFirst),
            (hazards(&json!({"container_name": "shop"}), &[], &[], 1), StopFirst),
            (hazards(&order("stop-first"), &[], &[], 3), StopFirst),
        ] {
            assert_eq!(hazards.decide().0, expected, "{}", hazards.explain("web"));
        }
    }

    #[test]
    fn one_line_names_the_reason_the_alternative_and_its_price() {
        let mounts =
            [&mount("volume", "data", "/uploads", true), &mount("volume", &"a".repeat(64), "/wiki", true)];
        assert_eq!(
            hazards(&json!({}), &mounts, &[], 1).explain("web"),
            "web: stop-first, because it has an anonymous volume at /wiki. Requests wait, and there is no canary. For one, \
             set `deploy: {update_config: {order: start-first}}`; the versions then overlap, and both write to /uploads, and \
             the new one leaves behind the data in /wiki"
        );
    }
}
