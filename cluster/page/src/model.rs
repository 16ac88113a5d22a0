//! The data that pages show.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::certificate::CertificateList;
use kenger_types::cluster::ClusterStatus;
use kenger_types::feed::Change;
use kenger_types::gateway::{Gateway, WithDiagnostics};
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::traffic::{Rates, VersionRate};
use kenger_types::{Extended, Namespace, NamespaceName, Node, Timestamp};

use crate::history::History;
use crate::language::Language;

/// The person who looks at a page.
#[derive(Debug, Clone)]
pub struct Viewer {
    pub language: Language,
    /// The token has the role `admin`.
    pub is_admin: bool,
    /// The viewer has sent a token, and can log out.
    pub has_token: bool,
    /// The page was opened through a gateway, which finds another member if this one fails.
    pub is_passed_on: bool,
    pub now: Timestamp,
}

/// Everything that a member knows besides its state.
#[derive(Debug, Clone, Default)]
pub struct Figures {
    /// `None` for a moment after the start of the member.
    pub cluster: Option<Arc<ClusterStatus>>,
    pub gateways: Arc<Vec<WithDiagnostics<Gateway>>>,
    pub certificates: Arc<CertificateList>,
    pub rates: Arc<Rates>,
    pub history: Arc<History>,
    /// The present figures of active rollouts.
    pub rollouts: BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>,
    /// The last changes, the latest first.
    pub changes: VecDeque<Arc<PastChange>>,
}

/// A change of the registry.
#[derive(Debug, Clone)]
pub struct PastChange {
    pub at: Timestamp,
    pub change: Change,
}

/// A namespace with the numbers of its nodes.
#[derive(Debug, Clone)]
pub struct Service {
    pub namespace: Namespace,
    /// By version; empty for nodes without one. Those with the most nodes, if there are very many.
    pub versions: BTreeMap<String, VersionNodes>,
    /// The number of versions that are not in the list.
    pub more_versions: usize,
    /// The sum over all versions.
    pub nodes: VersionNodes,
}

/// The nodes of one version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VersionNodes {
    /// The number of registered nodes.
    pub all: u64,
    pub online: u64,
    /// Nodes that were removed in the last minutes, because their heartbeats had stopped.
    pub lost: u64,
}

/// One page of a long list.
#[derive(Debug, Clone)]
pub struct List<T> {
    pub items: Vec<T>,
    /// The text that all items contain; may be empty.
    pub search: String,
    /// The number of this page, from 1 on.
    pub page: usize,
    pub pages: usize,
    /// The number of items on all pages.
    pub total: usize,
}

/// A node as the registry and the gateways see it.
#[derive(Debug, Clone)]
pub struct ListedNode {
    pub node: Node,
    /// Requests in flight. `None` if there are too many nodes for the reports of the gateways.
    pub in_flight: Option<u64>,
    /// The first reason why a gateway finds the node unfit, and the number of gateways that do.
    pub problem: Option<(String, usize)>,
}

impl Service {
    pub(crate) fn name(&self) -> &NamespaceName {
        &self.namespace.name
    }
}

const COLORS: [&str; 8] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"];

/// The versions of a service, each with the CSS class of its color.
#[derive(Debug)]
pub(crate) struct Versions<'a>(BTreeMap<&'a str, &'static str>);

impl<'a> Versions<'a> {
    /// Returns the versions that have nodes, requests or a share.
    pub(crate) fn of(service: &'a Service, figures: &'a Figures) -> Self {
        let nodes = service.versions.keys().map(String::as_str);
        let rates = figures.rates.get(service.name()).into_iter().flatten();
        let rates = rates.filter(|(_, rate)| rate.per_second > 0.0).map(|(version, _)| version.as_str());
        let past = figures.history.of(service.name()).map(|(version, _)| version);
        let split = service.namespace.split.iter().flat_map(|split| split.shares.iter());
        let split = split.map(|(version, _)| version.as_str()).filter(|version| *version != OTHER_VERSIONS);
        let names: BTreeSet<&str> = nodes.chain(rates).chain(past).chain(split).collect();
        // Versions that had requests for longer choose their color first, so that it stays when others appear.
        let ages: BTreeMap<&str, usize> =
            figures.history.of(service.name()).map(|(version, points)| (version, points.len())).collect();
        let mut names: Vec<&str> = names.into_iter().collect();
        names.sort_by_key(|name| Reverse(ages.get(name).copied().unwrap_or_default()));
        let mut free = COLORS.to_vec();
        let color = |name: &'a str| {
            if free.is_empty() {
                free = COLORS.to_vec();
            }
            let sum =
                name.bytes().fold(0, |sum: usize, byte| sum.wrapping_mul(3).wrapping_add(usize::from(byte)));
            let wanted = COLORS[sum % COLORS.len()];
            let position = free.iter().position(|color| *color == wanted).unwrap_or(sum % free.len());
            (name, free.swap_remove(position))
        };
        Self(names.into_iter().map(color).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a str> {
        self.0.keys().copied()
    }

    pub(crate) fn color(&self, version: &str) -> &'static str {
        self.0.get(version).copied().unwrap_or_default()
    }
}

impl Figures {
    /// Returns the present requests to all nodes of a namespace.
    pub(crate) fn total(&self, name: &NamespaceName) -> VersionRate {
        let mut sum = VersionRate::default();
        self.rates.get(name).into_iter().flat_map(BTreeMap::values).for_each(|rate| sum.add(rate));
        sum
    }

    pub(crate) fn rate(&self, name: &NamespaceName, version: &str) -> VersionRate {
        self.rates.get(name).and_then(|versions| versions.get(version)).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::{NamespaceId, Revision};

    use super::*;

    fn colors(versions: &[&str]) -> Vec<&'static str> {
        let (id, name, at) = (NamespaceId(1), "web".parse().unwrap(), Timestamp::from_unix_ms(0));
        let versions =
            versions.iter().map(|version| ((*version).to_owned(), VersionNodes::default())).collect();
        let service = Service {
            namespace: Namespace::new(id, name, at, Revision(1)),
            versions,
            more_versions: 0,
            nodes: VersionNodes::default(),
        };
        let figures = Figures::default();
        let versions = Versions::of(&service, &figures);
        versions.iter().map(|version| versions.color(version)).collect()
    }

    #[test]
    fn versions_have_different_colors_that_do_not_change_with_a_release() {
        let (before, now) = (colors(&["v8", "v9"]), colors(&["v10", "v8", "v9"]));
        assert!(
            before[0] != before[1] && now[1..] == before[..] && !before.contains(&now[0]),
            "{before:?} {now:?}"
        );
        assert_eq!(colors(&["1", "2", "3", "4", "5", "6", "7", "8", "9"]).len(), 9);
    }
}
