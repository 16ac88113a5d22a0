//! The split of a namespace.

use std::collections::BTreeMap;

use kenger_types::api::{SplitClear, SplitSet, path};
use kenger_types::name::version_label;
use kenger_types::rollout::RolloutState;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{Invalid, Node, NodeStatus, ServiceVersion, Share, Shares, traffic};
use maud::html;

use super::scope::{Dialog, Plan, Scope, words};
use crate::format::percent;
use crate::language::Language;

/// Fields with the share of a version begin with this.
const SHARE: &str = "share.";

impl Scope<'_> {
    pub(super) fn split(&self) -> Dialog {
        let (language, ns) = (self.language, self.ns());
        let is_first = !self.fields.keys().any(|name| name.starts_with(SHARE));
        let given = self.present_shares().into_iter().map(|(version, share)| {
            let typed = self.fields.get(&format!("{SHARE}{version}")).map(|share| share.trim().to_owned());
            (version, if is_first { share } else { typed.unwrap_or_default() })
        });
        let given: BTreeMap<String, String> = given.collect();
        let label = |version: &str| match version {
            OTHER_VERSIONS => language.of("All others", "其他所有版本").to_owned(),
            _ => version_label(version).to_owned(),
        };
        let plan = self.shares(&given).map(|shares| {
            let effects = shares.iter().map(|(version, share)| {
                let version = label(version.as_str());
                match share {
                    Share::NONE => say!(language, "{version}: no requests", "{version}：不接收请求"),
                    _ => say!(
                        language,
                        "{version}: {share} of the requests to {ns}",
                        "{version}：{ns} {share} 的流量"
                    ),
                }
            });
            let held =
                language.of("Versions that are not listed get no requests.", "未列出的版本不接收请求。");
            let is_complete = shares.iter().any(|(version, _)| version.as_str() == OTHER_VERSIONS);
            let arguments = shares.iter().map(|(version, share)| format!("{}={share}", version.label()));
            let command = words(["split", "set", ns.as_str()]).into_iter().chain(arguments).collect();
            Plan {
                effects: effects.chain((!is_complete).then(|| held.to_owned())).collect(),
                ..Plan::new(path::SPLIT_SET, &SplitSet::new(ns.clone(), shares.clone()), command)
            }
        });
        let fields = html! {
            @for (version, share) in &given {
                label { (label(version)) " "
                    input type="number" name=(format!("{SHARE}{version}")) min="0" max="100" step="any" value=(share); " %" }
            }
        };
        Dialog { title: say!(language, "Split the traffic of {ns}", "划分 {ns} 的流量"), fields, plan }
    }

    pub(super) fn clear(&self) -> Dialog {
        let (language, ns) = (self.language, self.ns());
        let (weights, now) = (self.weights(None), self.parts(&self.weights(None)));
        let all: u64 = weights.values().sum();
        let (mut effects, mut warnings) = (Vec::new(), Vec::new());
        for (version, weight) in weights.iter().filter(|(_, weight)| **weight > 0) {
            let (part, label) = (percent(traffic::percent(*weight, all)), version.label());
            if now.get(version).is_none_or(|part| *part > 0.0) {
                effects.push(say!(
                    language,
                    "{label}: {part} of the requests to {ns}",
                    "{label}：{ns} {part} 的流量"
                ));
            } else {
                let rollout = self.service.namespace.rollout.as_ref().filter(|it| it.to == *version);
                warnings.push(release_warning(language, label, &part, rollout.map(|it| it.state)));
            }
        }
        let split = self.service.namespace.split.as_ref();
        if split.is_some_and(|split| split.sticky.is_some() || !split.rules.is_empty()) {
            let text = "The rules of the split, and its key for sticky users, are deleted, too.";
            warnings.push(language.of(text, "流量划分的规则和用户粘性设置也会被删除。").to_owned());
        }
        let command = words(["split", "clear", ns.as_str()]);
        let plan =
            Plan { effects, warnings, ..Plan::new(path::SPLIT_CLEAR, &SplitClear::new(ns.clone()), command) };
        Dialog {
            title: say!(language, "Remove the split of {ns}", "取消 {ns} 的流量划分"),
            fields: html! {},
            plan: Ok(plan),
        }
    }

    /// Reads the shares of the versions. Versions with an empty field divide the rest, unless they have lost a rollout.
    fn shares(&self, given: &BTreeMap<String, String>) -> Result<Shares, String> {
        let text = |error: Invalid| error.to_string();
        let held = |version: &str| {
            let split = self.service.namespace.split.as_ref();
            split.is_some_and(|split| split.shares.iter().any(|it| it == (&version_of(version), Share::NONE)))
        };
        let (mut shares, mut has_rest) = (BTreeMap::new(), self.service.more_versions > 0);
        for (version, share) in given {
            if share.is_empty() && !held(version) {
                has_rest = true;
                continue;
            }
            let share = if share.is_empty() { Share::NONE } else { share.parse().map_err(text)? };
            shares.insert(version_of(version), share);
        }
        let shares = match has_rest {
            true => Shares::with_rest(shares, version_of(OTHER_VERSIONS)),
            false => shares.try_into(),
        };
        let shares = shares.map_err(text)?;
        self.version_check().split(&shares, &[])?;
        let serves = |node: &Node| {
            let version = node.metadata.version().unwrap_or_default();
            node.status == NodeStatus::Online && shares.of(version) > Share::NONE
        };
        if self.nodes.iter().any(serves) {
            return Ok(shares);
        }
        let text = "No version with a share has a node online. Start a node first.";
        Err(self.language.of(text, "有流量的版本都没有在线节点。请先启动节点。").to_owned())
    }

    /// Returns the shares in percent: those of the split, or else by the weights of the nodes. Versions without one are empty.
    fn present_shares(&self) -> BTreeMap<String, String> {
        let mut shares: BTreeMap<String, String> =
            self.service.versions.keys().map(|name| (name.clone(), String::new())).collect();
        if let Some(split) = &self.service.namespace.split {
            let listed = split.shares.iter().filter(|(version, _)| version.as_str() != OTHER_VERSIONS);
            shares.extend(listed.map(|(version, share)| (version.as_str().to_owned(), number(share))));
            return shares;
        }
        let weights = self.weights(None);
        let all: u64 = weights.values().sum();
        let percent = |weight: u64| (weight * 100).checked_div(all).unwrap_or_default();
        // The largest one gets what rounding leaves over.
        let rest = 100 - weights.values().map(|weight| percent(*weight)).sum::<u64>();
        let largest = weights.iter().max_by_key(|(_, weight)| **weight).map(|(version, _)| version);
        for (version, weight) in &weights {
            let share = percent(*weight) + if Some(version) == largest { rest } else { 0 };
            shares.insert(version.as_str().to_owned(), share.to_string());
        }
        shares
    }
}

/// Warns that a version without requests gets this part of them. `rollout`: the state of the last rollout, if it was to it.
fn release_warning(language: Language, label: &str, part: &str, rollout: Option<RolloutState>) -> String {
    match rollout {
        Some(RolloutState::RolledBack) => say!(
            language,
            "{label} failed and was rolled back, but will get {part} of the requests.",
            "{label} 发布失败并已回滚，但将获得 {part} 的流量。"
        ),
        Some(RolloutState::Aborted) => say!(
            language,
            "The rollout of {label} was aborted, but it will get {part} of the requests.",
            "{label} 的发布已中止，但它将获得 {part} 的流量。"
        ),
        _ => {
            say!(language, "{label}, which gets no requests now: {part}", "{label}（目前不接收请求）：{part}")
        }
    }
}

/// Returns a version from the list of a service, which are all valid.
fn version_of(name: &str) -> ServiceVersion {
    name.parse().unwrap_or_else(|_| ServiceVersion::none())
}

/// Returns a share without the sign `%`.
pub(super) fn number(share: Share) -> String {
    share.to_string().trim_end_matches('%').to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kenger_types::Timestamp;
    use kenger_types::policy::Policy;
    use serde_json::{from_value, json};

    use super::*;
    use crate::model::{example_rollout, example_service};

    #[test]
    fn removing_a_split_warns_of_a_version_that_has_lost_its_rollout() {
        let at = Timestamp::from_unix_ms(0);
        let nodes: [Node; 3] = [1, 2, 3].map(|id| {
            let node = json!({
                "id": id, "ns": "web", "host": "127.0.0.1", "port": id, "weight": 100, "registered_weight": 100,
                "status": "online", "metadata": {"version": format!("v{id}")},
                "created_at": at, "updated_at": at, "mod_revision": 1,
            });
            from_value(node).unwrap()
        });
        let split = json!({"shares": {"v1": 100, "v2": 0, "v3": 0}, "rules": [], "salt": 1});

        for (state, text) in [
            (RolloutState::RolledBack, "v2 failed and was rolled back, but will get 33"),
            (RolloutState::Aborted, "The rollout of v2 was aborted"),
            (RolloutState::Done, "v2, which gets no requests now"),
        ] {
            let mut service = example_service(Some(example_rollout(state)));
            service.namespace.split = Some(Arc::new(from_value(split.clone()).unwrap()));
            let scope = Scope {
                language: Language::English,
                service: &service,
                nodes: &nodes,
                policy: &Policy::default(),
                fields: &BTreeMap::new(),
            };

            let warnings = scope.clear().plan.unwrap().warnings;
            assert!(warnings[0].starts_with(text), "{warnings:?}");
            assert!(warnings[1].starts_with("v3, which gets no requests now"), "{warnings:?}");
        }
    }
}
