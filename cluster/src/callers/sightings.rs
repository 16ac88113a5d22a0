//! The kinds of direct callers that each namespace has had recently. Reads no clock: callers pass the time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use kenger_types::NamespaceName;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// An open feed is noted every five seconds. This also outlasts a view's move to another member.
const VIEW_MEMORY: Duration = Duration::from_secs(15);
/// Clients keep calling long after a lookup. A blocking query of Consul waits for up to ten minutes.
const LOOKUP_MEMORY: Duration = Duration::from_secs(630);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallerKind {
    /// A client of DNS or an adapter.
    Lookup,
    /// A view whose calls are not reported.
    PickingView,
    /// A view that reports its calls.
    ReportingView,
    /// A view that has made no call yet, and may report.
    IdleView,
}

/// The direct callers of one namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Callers(BTreeSet<CallerKind>);

impl Callers {
    /// Returns whether some calls are made that nobody reports.
    pub(crate) fn has_unreported(&self) -> bool {
        self.0.contains(&CallerKind::Lookup) || self.0.contains(&CallerKind::PickingView)
    }

    pub(crate) fn has_reporting(&self) -> bool {
        self.0.contains(&CallerKind::ReportingView)
    }

    pub(crate) fn can_report(&self) -> bool {
        self.has_reporting() || self.0.contains(&CallerKind::IdleView)
    }
}

/// For how many more seconds each kind counts. Members exchange this, because their clocks differ.
pub(super) type Excerpt = BTreeMap<NamespaceName, BTreeMap<CallerKind, u32>>;

/// Until when each kind counts.
#[derive(Debug, Default)]
pub(super) struct Sightings(HashMap<NamespaceName, BTreeMap<CallerKind, Instant>>);

impl Sightings {
    pub(super) fn note(&mut self, ns: &NamespaceName, kind: CallerKind, now: Instant) {
        self.extend(
            ns,
            kind,
            now + if kind == CallerKind::Lookup { LOOKUP_MEMORY } else { VIEW_MEMORY },
            now,
        );
    }

    pub(super) fn of(&self, ns: &NamespaceName, now: Instant) -> Callers {
        Callers(self.current(ns, now).map(|(kind, _)| kind).collect())
    }

    /// Rounds down, so that no sighting grows on its way back and forth.
    pub(super) fn excerpt<'a>(
        &self,
        names: impl Iterator<Item = &'a NamespaceName>,
        now: Instant,
    ) -> Excerpt {
        let seconds = |(kind, left): (_, Duration)| (kind, left.as_secs() as u32);
        names.map(|ns| (ns.clone(), self.current(ns, now).map(seconds).collect())).collect()
    }

    pub(super) fn merge(&mut self, excerpt: &Excerpt, now: Instant) {
        for (ns, kinds) in excerpt {
            for (kind, seconds) in kinds {
                self.extend(ns, *kind, now + Duration::from_secs((*seconds).into()), now);
            }
        }
    }

    fn current(&self, ns: &NamespaceName, now: Instant) -> impl Iterator<Item = (CallerKind, Duration)> {
        let kinds = self.0.get(ns).into_iter().flatten();
        kinds.filter(move |(_, until)| **until > now).map(move |(kind, until)| (*kind, *until - now))
    }

    fn extend(&mut self, ns: &NamespaceName, kind: CallerKind, until: Instant, now: Instant) {
        if let Some(kinds) = self.0.get_mut(ns) {
            let known = kinds.entry(kind).or_insert(until);
            *known = until.max(*known);
            return;
        }

        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, kinds| kinds.values().any(|until| *until > now));
        }
        self.0.insert(ns.clone(), [(kind, until)].into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sighting_ends_although_members_keep_exchanging_it() {
        let web = "web".parse().unwrap();
        let mut now = Instant::now();
        let [mut leader, mut follower] = [Sightings::default(), Sightings::default()];
        follower.note(&web, CallerKind::ReportingView, now);
        follower.note(&web, CallerKind::Lookup, now);

        let mut seen = Vec::new();
        for _ in 0..700 {
            let delay = Duration::from_millis(200);
            leader.merge(&follower.excerpt([&web].into_iter(), now), now + delay);
            follower.merge(&leader.excerpt([&web].into_iter(), now + delay), now + 2 * delay);
            now += Duration::from_millis(1_001);
            seen.push(leader.of(&web, now));
        }

        assert!(seen[5].can_report() && !seen[25].can_report());
        assert!(seen[300].has_unreported() && !seen[699].has_unreported());
    }
}
