//! Decides which URLs a gateway may remember and replay. No traffic or header proves that a GET is harmless, so only an operator can
//! allow that.

use std::collections::BTreeSet;

use kenger_types::Metadata;
use kenger_types::policy::{ReplayPattern, RolloutPolicy};

use super::secrets::may_have_secret;

/// A URL must match a pattern of each list. Without a list, none is allowed.
#[derive(Debug, Default)]
pub(crate) struct ReplayRule(Vec<Vec<ReplayPattern>>);

impl ReplayRule {
    /// Unless the policy decides, all nodes must agree, because a URL may change data in only one version. Returns `None` if there
    /// is nobody to ask, as during a restart.
    pub(in crate::routing) fn new<'a>(
        policy: &RolloutPolicy,
        nodes: impl Iterator<Item = &'a Metadata>,
    ) -> Option<Self> {
        if let Some(patterns) = policy.replay_patterns() {
            return Some(Self(vec![patterns.to_vec()]));
        }

        let lists: Option<BTreeSet<_>> =
            nodes.map(|metadata| metadata.get(ReplayPattern::METADATA_KEY)).collect();
        let Some(lists) = lists else { return Some(Self::default()) };
        let parsed = lists.iter().map(|list| ReplayPattern::parse_list(list).unwrap_or_default());
        (!lists.is_empty()).then(|| Self(parsed.collect()))
    }

    /// An id at the place of a `*` is what the operator has meant. Elsewhere, it may be a credential.
    pub(crate) fn allows(&self, target: &str) -> bool {
        let matches =
            |pattern: &ReplayPattern| pattern.match_rest(target).is_some_and(|rest| !may_have_secret(rest));
        !self.0.is_empty() && self.0.iter().all(|list| list.iter().any(matches))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_policy_decides_or_else_all_nodes_together() {
        for (policy, labels, expected) in [
            (json!({}), [None, None], [false, false]),
            (json!({"no_replay": false}), [None, None], [false, false]),
            (json!({}), [Some("all"), None], [false, false]),
            (json!({}), [Some("all"), Some("wrong")], [false, false]),
            (json!({}), [Some("all"), Some("/a")], [true, false]),
            (json!({"replay": ["/b"]}), [Some("/a"); 2], [false, true]),
            (json!({"replay": []}), [Some("all"); 2], [false, false]),
            (json!({"replay": ["all"], "no_replay": true}), [Some("all"); 2], [false, false]),
        ] {
            let nodes = labels.map(|list| {
                from_value(list.map_or(json!({}), |list| json!({ReplayPattern::METADATA_KEY: list}))).unwrap()
            });
            let rule = ReplayRule::new(&from_value(policy.clone()).unwrap(), nodes.iter()).unwrap();
            assert_eq!(["/a", "/b"].map(|target| rule.allows(target)), expected, "{policy} {labels:?}");
        }
    }
}
