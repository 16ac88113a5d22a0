//! Detects mistyped versions in splits and rollouts.
//!
//! The share of a version without nodes goes to the other versions, so a typo in the stable version would send
//! all traffic to the canary. But operators also name a version before they deploy it. A version without nodes
//! is therefore rejected only if it looks like a known version, or if it displaces one that serves traffic.

use std::collections::BTreeMap;

use crate::reason::{self, Reason};
use crate::split::{OTHER_VERSIONS, SplitRule};
use crate::{Metadata, NodeStatus, ServiceVersion, Share, Shares, Weight};

/// Checks the versions in a request against the nodes of a namespace.
#[derive(Debug)]
#[non_exhaustive]
pub struct VersionCheck<'a> {
    /// All registered versions, with the total weight of their online nodes.
    weights: BTreeMap<ServiceVersion, u64>,
    current: Option<&'a Shares>,
}

impl<'a> VersionCheck<'a> {
    /// Takes all nodes of the namespace, and the shares of its current split.
    pub fn new(
        nodes: impl IntoIterator<Item = (&'a Metadata, NodeStatus, Weight)>,
        current: Option<&'a Shares>,
    ) -> Self {
        let mut weights = BTreeMap::new();
        for (metadata, status, weight) in nodes {
            // Every metadata value is a valid version.
            let Ok(version) = metadata.version().unwrap_or_default().parse() else { continue };
            let weight = if status == NodeStatus::Online { weight } else { Weight::ZERO };
            *weights.entry(version).or_default() += u64::from(weight.get());
        }
        Self { weights, current }
    }

    /// Checks the shares and rules of a new split.
    ///
    /// # Errors
    /// A version is probably mistyped. The message says how to confirm it if it is not.
    pub fn split(&self, shares: &Shares, rules: &[SplitRule]) -> Result<(), Reason> {
        for (version, share) in shares.iter() {
            // Splits keep the entries of held versions, long after their nodes are gone.
            if share == Share::NONE && self.current.is_some_and(|current| current.lists(version)) {
                continue;
            }
            let unlisted = self.weights.keys().filter(|known| !shares.lists(known));
            self.check_spelling(version, unlisted, reason::list_both_versions)?;
        }

        for rule in rules.iter().filter(|rule| !shares.lists(&rule.version)) {
            let known = self.weights.keys().chain(shares.iter().map(|(version, _)| version));
            self.check_spelling(&rule.version, known, reason::list_both_versions)?;
        }

        self.check_displacement(shares)
    }

    /// Checks the versions of a new rollout.
    ///
    /// # Errors
    /// A version is probably mistyped.
    pub fn rollout(&self, from: Option<&ServiceVersion>, to: &ServiceVersion) -> Result<(), Reason> {
        if let Some(from) = from {
            self.check_spelling(from, self.weights.keys(), reason::start_old_version)?;
        }
        let others = self.weights.keys().filter(|known| Some(*known) != from);
        self.check_spelling(to, others, reason::name_old_version)
    }

    fn is_missing(&self, version: &ServiceVersion) -> bool {
        version.as_str() != OTHER_VERSIONS && !self.weights.contains_key(version)
    }

    fn check_spelling<'k>(
        &self,
        version: &ServiceVersion,
        mut known: impl Iterator<Item = &'k ServiceVersion>,
        remedy: fn() -> Reason,
    ) -> Result<(), Reason> {
        if !self.is_missing(version) {
            return Ok(());
        }
        let typed = skeleton(version);
        let Some(similar) = known.find(|known| skeleton(known) == typed) else { return Ok(()) };
        Err(reason::similar_version(quoted(version), quoted(similar), remedy()))
    }

    /// Rejects a split that omits a serving version and names one without nodes, if either carries the bulk of
    /// the traffic.
    fn check_displacement(&self, shares: &Shares) -> Result<(), Reason> {
        let receiving: Vec<_> = shares.iter().filter(|(_, share)| *share > Share::NONE).collect();
        // A single version is a blue-green switch: there is no canary that could inherit its share.
        if receiving.len() == 1 {
            return Ok(());
        }
        let missing = receiving.into_iter().filter(|(version, _)| self.is_missing(version));
        let Some((missing, share)) = missing.max_by_key(|(_, share)| *share) else { return Ok(()) };

        let traffic = self.current.map_or_else(|| self.weights.clone(), |it| it.requests(&self.weights));
        let omitted = traffic.iter().filter(|(version, requests)| {
            **requests > 0 && !shares.lists(version) && shares.of(version.as_str()) == Share::NONE
        });
        let Some((omitted, requests)) = omitted.max_by_key(|(_, requests)| **requests) else { return Ok(()) };

        let serves_most = *requests > traffic.values().sum::<u64>() / 2;
        if share < Share::percent(50) && !serves_most {
            return Ok(());
        }
        Err(reason::displaces_version(quoted(missing), share, omitted.label()))
    }
}

/// Escapes invisible characters, which may be the typo.
fn quoted(version: &ServiceVersion) -> String {
    format!("{:?}", version.label())
}

/// Returns what spellings of one version have in common: it ignores letter case, full-width forms, look-alike
/// characters, the kind of separator, surrounding punctuation, a leading `v` and a trailing `.0`.
fn skeleton(version: &ServiceVersion) -> String {
    /// Distance of the full-width forms U+FF01 to U+FF5E from ASCII.
    const FULL_WIDTH_OFFSET: u32 = 0xfee0;
    let narrow = |c: char| match c {
        '！'..='～' => char::from_u32(u32::from(c) - FULL_WIDTH_OFFSET).unwrap_or(c),
        _ => c,
    };
    let fold = |c: char| match c {
        'l' => '1',
        'o' => '0',
        _ if c.is_alphanumeric() => c,
        _ => '.',
    };

    let folded: String = version.label().chars().map(narrow).flat_map(char::to_lowercase).map(fold).collect();
    folded.trim_start_matches(['.', 'v']).trim_end_matches('.').trim_end_matches(".0").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(text: &str) -> Shares {
        let pairs = text.split(',').map(|pair| pair.split_once('=').unwrap());
        let pairs = pairs.map(|(version, share)| (version.parse().unwrap(), share.parse().unwrap()));
        pairs.collect::<BTreeMap<_, _>>().try_into().unwrap()
    }

    fn namespace<'a>(versions: &[&str], current: Option<&'a Shares>) -> VersionCheck<'a> {
        let weights = versions.iter().map(|version| (version.parse().unwrap(), 100)).collect();
        VersionCheck { weights, current }
    }

    #[test]
    fn another_spelling_of_a_registered_version_is_rejected() {
        let check = namespace(&["v1", "v2"], None);
        for typo in ["V1", "1", "vl", "v1 ", "'v1'", "ｖ１", "v1.0", "v-1", "v1\u{200b}"] {
            for split in [format!("{typo}=5,v2=95"), format!("{typo}=0,*=100")] {
                let error = check.split(&shares(&split), &[]).unwrap_err().to_string();
                assert!(error.contains("did you mean \"v1\"?"), "{split}: {error}");
            }
        }
    }

    #[test]
    fn a_version_without_nodes_cannot_displace_the_stable_version() {
        let current = shares("v1=90,v2=10");
        for (check, split) in [
            (namespace(&["v1", "v2"], None), "stable=95,v2=5"),
            (namespace(&["v1", "v2"], None), "v11=50,v2=50,*=0"),
            (namespace(&["v1"], None), "v11=95,v2=5"),
            (namespace(&["v1", "v2"], Some(&current)), "v11=20,v2=80"),
        ] {
            let error = check.split(&shares(split), &[]).unwrap_err().to_string();
            assert!(error.contains("confirm by adding v1=0%"), "{split}: {error}");
        }
    }

    #[test]
    fn a_split_may_name_a_version_before_it_is_deployed() {
        let current = shares("v2=100,V1=0");
        for (check, split) in [
            (namespace(&[], None), "v1=95,v2=5"),
            (namespace(&["v1"], None), "v1=5,v2=95"),
            (namespace(&["v1"], None), "v2=100"),
            (namespace(&["v1"], None), "*=50,v10=50"),
            (namespace(&["1.1.1"], None), "*=95,1.11=5"),
            (namespace(&["v1", "v2"], None), "v2=95,v3=5"),
            (namespace(&["v1", "v2"], None), "V1=95,v2=5,v1=0"),
            (namespace(&["v1", "V1"], None), "V1=100"),
            (namespace(&["v1", "v2"], Some(&current)), "v2=50,v3=50,V1=0"),
        ] {
            assert_eq!(check.split(&shares(split), &[]), Ok(()), "{split}");
        }
    }
}
