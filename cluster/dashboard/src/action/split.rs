//! The split of a namespace.

use std::collections::BTreeMap;

use kenger_types::api::{SplitClear, SplitSet, path};
use kenger_types::name::version_label;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{Invalid, ServiceVersion, Share, Shares};
use maud::html;

use super::conflict::ConflictCheck;
use super::fields::digest;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, words};
use crate::format::join;
use crate::language::Language;

/// Fields with the share of a version begin with this.
const SHARE: &str = "share.";

impl Scope<'_> {
    pub(super) fn split(&self) -> Dialog {
        let language = self.language;
        let ns = self.ns();
        let given = self.given_shares();
        let check = self.split_check();

        let plan = self.shares(&given).map(|shares| {
            let arguments = shares.iter().map(|(version, share)| format!("{}={share}", version.label()));
            let command = words(["split", "set", ns.as_str()]).into_iter().chain(arguments).collect();
            let body =
                SplitSet { if_revision: Some(check.base()), ..SplitSet::new(ns.clone(), shares.clone()) };
            Plan {
                effects: self.split_effects(&shares),
                has_conflict: check.has_conflict(),
                ..Plan::new(path::SPLIT_SET, &body, command)
            }
        });

        let mut sorted: Vec<_> = given.iter().collect();
        sorted.sort_by_key(|(version, _)| *version == OTHER_VERSIONS);
        let fields = html! {
            // The ids keep each typed share with its version when another version appears.
            @for (version, share) in sorted { label id=(format!("share-{}", digest(version))) {
                (label(language, version)) " "
                input.number name=(format!("{SHARE}{version}")) inputmode="decimal" value=(share); " %"
            } }
            (check.input(language))
        };
        Dialog { title: say!(language, "Split the traffic of {ns}", "划分 {ns} 的流量"), fields, plan }
    }

    fn split_effects(&self, shares: &Shares) -> Vec<String> {
        let language = self.language;
        let ns = self.ns();
        let effect = |(version, share): (&ServiceVersion, Share)| {
            let version = label(language, version.as_str());
            match share {
                Share::NONE => say!(language, "{version}: no requests", "{version}：不接收请求"),
                _ => say!(
                    language,
                    "{version}: {share} of the requests to {ns}",
                    "{version}：{ns} {share} 的流量"
                ),
            }
        };

        let mut effects: Vec<_> = shares.iter().map(effect).collect();
        if !shares.lists(&version_of(OTHER_VERSIONS)) {
            effects.push(say!(
                language,
                "Versions that are not listed get no requests.",
                "未列出的版本不接收请求。"
            ));
        }
        effects
    }

    pub(super) fn clear(&self) -> Dialog {
        let language = self.language;
        let ns = self.ns();
        let effect = match self.details.policy.rollout.is_auto() {
            true => say!(
                language,
                "{ns} has automatic rollouts, so its stable version gets all requests, and the others stay on standby.",
                "{ns} 启用了自动发布，因此稳定版本接收全部请求，其他版本保持待命。"
            ),
            false => say!(
                language,
                "All nodes of {ns} get requests by their weights, whatever their version.",
                "{ns} 的所有节点不分版本，按权重接收请求。"
            ),
        };

        let check = self.split_check();
        let body = SplitClear { ns: ns.clone(), if_revision: Some(check.base()) };
        let plan = Plan {
            effects: vec![effect],
            has_conflict: check.has_conflict(),
            ..Plan::new(path::SPLIT_CLEAR, &body, words(["split", "clear", ns.as_str()]))
        };
        Dialog {
            title: say!(language, "Remove the split of {ns}", "取消 {ns} 的流量划分"),
            fields: check.input(language),
            plan: Ok(plan),
        }
    }

    /// For the actions that overwrite the split.
    pub(super) fn split_check(&self) -> ConflictCheck {
        let language = self.language;
        let namespace = &self.service.namespace;
        let text = match &namespace.split {
            Some(split) => {
                let shares =
                    split.shares.iter().map(|(version, share)| format!("{}={share}", version.label()));
                let sticky = split.sticky.iter().map(|key| format!("sticky={key}"));
                let rules = split.rules.iter().map(|rule| format!("{}=…={}", rule.key, rule.version));
                join(language, shares.chain(rules).chain(sticky))
            }
            None => language.of("no split", "不划分流量").to_owned(),
        };
        let rules = namespace.split.iter().flat_map(|split| &split.rules);
        let digest = digest(&format!("{text}{:?}", Vec::from_iter(rules.map(|rule| &rule.value))));
        ConflictCheck::of_digest(self.fields, namespace.mod_revision, text, &digest)
    }

    /// Returns the text of each version's field. A field stays when the nodes of its version leave.
    fn given_shares(&self) -> BTreeMap<String, String> {
        let typed = self.fields.iter().filter_map(|(name, share)| Some((name.strip_prefix(SHARE)?, share)));
        let typed = typed.filter(|(version, _)| version.parse::<ServiceVersion>().is_ok());
        let typed: Vec<_> =
            typed.map(|(version, share)| (version.to_owned(), share.trim().to_owned())).collect();

        let mut shares = self.present_shares();
        if !typed.is_empty() {
            shares.values_mut().for_each(String::clear);
            shares.extend(typed);
        }
        shares
    }

    /// Reads the shares of the versions. Those with an empty field belong to "all others", unless they have lost a rollout.
    /// If that field is empty too, it gets the rest.
    fn shares(&self, given: &BTreeMap<String, String>) -> Result<Shares, Obstacle> {
        let language = self.language;
        let is_held = |version: &str| {
            let split = self.service.namespace.split.as_ref();
            split.is_some_and(|split| split.shares.iter().any(|it| it == (&version_of(version), Share::NONE)))
        };

        let mut shares = BTreeMap::new();
        let mut has_others = self.service.more_versions > 0;
        for (version, share) in given {
            if !share.is_empty() {
                let invalid = |error: Invalid| Obstacle::in_field(label(language, version), &error);
                shares.insert(version_of(version), share.parse().map_err(invalid)?);
            } else if version != OTHER_VERSIONS && is_held(version) {
                shares.insert(version_of(version), Share::NONE);
            } else {
                has_others |= version != OTHER_VERSIONS;
            }
        }

        let others = version_of(OTHER_VERSIONS);
        Ok(match has_others && !shares.contains_key(&others) {
            true => Shares::with_rest(shares, others)?,
            false => shares.try_into()?,
        })
    }

    /// Returns the shares in percent: those of the split, or else by the weights of the nodes. Versions without one are empty.
    fn present_shares(&self) -> BTreeMap<String, String> {
        let names = self.service.versions.keys().map(String::as_str).chain([OTHER_VERSIONS]);
        let mut shares: BTreeMap<_, _> = names.map(|name| (name.to_owned(), String::new())).collect();
        if let Some(split) = &self.service.namespace.split {
            shares.extend(
                split.shares.iter().map(|(version, share)| (version.as_str().to_owned(), number(share))),
            );
            return shares;
        }

        let weights = self.weights();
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

fn label(language: Language, version: &str) -> &str {
    match version {
        OTHER_VERSIONS => language.of("All others", "其他所有版本"),
        _ => version_label(version),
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
