//! Tracks the position of a watch in the feed, and checks each event against it. Does no IO and reads no
//! clock.

use kenger_types::feed::{BookmarkEvent, ChangeEvent, LeaderEvent, SnapshotEvent};
use kenger_types::{ClusterId, Revision};

use super::event::{Connected, DisconnectReason, WatchEvent};
use crate::Endpoint;

/// The position of a watch in the feed.
#[derive(Debug)]
pub(super) struct Cursor {
    cluster: Option<ClusterId>,
    revision: Option<Revision>,
    /// The watch is restricted to some namespaces, so revisions may be missing.
    filtered: bool,
    /// The endpoint of the present stream, until its first event arrives.
    opened: Option<Endpoint>,
    /// The present stream comes from the leader.
    from_leader: bool,
    /// The present stream may come from a member that is behind.
    stale: bool,
}

/// The events for the user of the watch. Empty if the user has received them before.
pub(super) type Events = Result<Vec<WatchEvent>, DisconnectReason>;

impl Cursor {
    pub(super) fn new(cluster: Option<ClusterId>, revision: Option<Revision>, filtered: bool) -> Self {
        Self { cluster, revision, filtered, opened: None, from_leader: false, stale: false }
    }

    pub(super) fn revision(&self) -> Option<Revision> {
        self.revision
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns true if the present stream comes from the leader.
    pub(super) fn is_from_leader(&self) -> bool {
        self.from_leader
    }

    /// Starts a stream that continues after [`Cursor::revision`]. `from_leader`: the request was for the
    /// leader's feed; `stale`: it accepted a member that is behind.
    pub(super) fn begin_stream(&mut self, endpoint: Endpoint, from_leader: bool, stale: bool) {
        self.opened = Some(endpoint);
        self.from_leader = from_leader;
        self.stale = stale;
    }

    /// Makes the next stream start with a snapshot.
    pub(super) fn forget_revision(&mut self) {
        self.revision = None;
    }

    /// The first bookmark of a stream only identifies the member: changes up to its revision may still
    /// follow. Later bookmarks confirm that all changes up to their revision have been sent.
    pub(super) fn bookmark(&mut self, event: BookmarkEvent) -> Events {
        self.check_cluster(event.cluster_id)?;
        self.from_leader = event.is_from_leader();
        if let Some(endpoint) = self.opened.take() {
            let BookmarkEvent { cluster_id, member_id, leader, .. } = event;
            let member_id = Some(member_id);
            return Ok(vec![WatchEvent::Connected(Connected { endpoint, cluster_id, member_id, leader })]);
        }
        match self.revision {
            Some(known) if event.revision < known => return Ok(Vec::new()),
            Some(known) if event.revision > known && self.filtered => self.revision = Some(event.revision),
            Some(known) if event.revision == known => {}
            known => return Err(DisconnectReason::Gap { known, found: event.revision }),
        }
        Ok(vec![WatchEvent::Bookmark(event)])
    }

    /// A snapshot replaces the state. If it is older than the cursor, there are two cases: a stale stream
    /// comes from a member that is behind, which is an error; any other member has every acknowledged write,
    /// so the cluster's history has changed and the snapshot counts.
    ///
    /// The snapshot may also come from a cluster that has replaced the expected one. The watch then follows
    /// that one.
    pub(super) fn snapshot(&mut self, event: SnapshotEvent) -> Events {
        let cluster_id = event.cluster_id;
        let replaced = self.cluster.filter(|it| *it != cluster_id && event.replaces.contains(it));
        if replaced.is_some() {
            self.cluster = Some(cluster_id);
            self.revision = None;
        }
        self.check_cluster(cluster_id)?;
        if let Some(known) = self.revision
            && event.revision < known
            && self.stale
            && !self.from_leader
        {
            return Err(DisconnectReason::Behind { known, found: event.revision });
        }
        self.revision = Some(event.revision);
        let first = self.opened.take().map(|endpoint| {
            WatchEvent::Connected(Connected { endpoint, cluster_id, member_id: None, leader: None })
        });
        let replaced = replaced.map(|before| WatchEvent::ClusterReplaced { before, now: cluster_id });
        Ok(first.into_iter().chain(replaced).chain([WatchEvent::Snapshot(event)]).collect())
    }

    /// A change must have the next revision, or any later one if the watch is restricted to some namespaces.
    pub(super) fn change(&mut self, event: ChangeEvent) -> Events {
        if self.opened.is_some() {
            return Err(DisconnectReason::Unexpected("the stream starts with a change".to_owned()));
        }
        let found = event.revision;
        match self.revision {
            Some(known) if found <= known => return Ok(Vec::new()),
            Some(known) if self.filtered || found.0 == known.0 + 1 => self.revision = Some(found),
            known => return Err(DisconnectReason::Gap { known, found }),
        }
        Ok(vec![WatchEvent::Change(event)])
    }

    /// Checks the last event of a stream: the member has lost its leader, or is not the leader any more.
    pub(super) fn leader(&mut self, event: &LeaderEvent) -> Result<(), DisconnectReason> {
        self.check_cluster(event.cluster_id)
    }

    fn check_cluster(&mut self, found: ClusterId) -> Result<(), DisconnectReason> {
        match *self.cluster.get_or_insert(found) {
            expected if expected == found => Ok(()),
            expected => Err(DisconnectReason::ForeignCluster { expected, found }),
        }
    }
}

#[cfg(test)]
mod tests {
    use kenger_testkit::with;
    use kenger_types::MemberId;
    use kenger_types::cluster::MemberAddress;

    use super::*;

    const OURS: ClusterId = ClusterId(1);
    const FOREIGN: ClusterId = ClusterId(2);

    fn bookmark(cluster_id: ClusterId, revision: u64, is_leader: bool) -> BookmarkEvent {
        let leader =
            MemberAddress { id: MemberId(if is_leader { 1 } else { 2 }), api: "127.0.0.1:1".to_owned() };
        BookmarkEvent::new(cluster_id, Revision(revision), MemberId(1), Some(leader))
    }

    fn snapshot(cluster_id: ClusterId, revision: u64) -> SnapshotEvent {
        SnapshotEvent::new(cluster_id, Revision(revision), Vec::new(), Vec::new())
    }

    fn change(revision: u64) -> ChangeEvent {
        ChangeEvent::new(Revision(revision), Vec::new())
    }

    fn member() -> Endpoint {
        "127.0.0.1:1".parse().unwrap()
    }

    /// Returns a cursor at revision 10, with a stale stream that has delivered its first event.
    fn at_revision_10(filtered: bool, is_leader: bool) -> Cursor {
        let mut cursor = Cursor::new(Some(OURS), Some(Revision(10)), filtered);
        cursor.begin_stream(member(), false, true);
        let first = cursor.bookmark(bookmark(OURS, 99, is_leader)).unwrap();
        assert!(matches!(&first[..], [WatchEvent::Connected(member)] if member.is_leader() == is_leader));
        cursor
    }

    fn later_bookmark(cursor: &mut Cursor, revision: u64) -> Events {
        cursor.bookmark(bookmark(OURS, revision, false))
    }

    #[test]
    fn the_first_bookmark_does_not_move_the_cursor() {
        assert_eq!(at_revision_10(false, false).revision(), Some(Revision(10)));
        assert_eq!(at_revision_10(true, false).revision(), Some(Revision(10)));
    }

    #[test]
    fn repeated_revisions_are_dropped() {
        let mut cursor = at_revision_10(false, false);
        assert_eq!(cursor.change(change(10)), Ok(Vec::new()));
        assert_eq!(cursor.change(change(3)), Ok(Vec::new()));
        assert_eq!(cursor.change(change(11)).unwrap().len(), 1);
        assert_eq!(cursor.change(change(11)), Ok(Vec::new()));
    }

    #[test]
    fn a_missing_revision_is_a_gap_only_without_a_filter() {
        let gap = DisconnectReason::Gap { known: Some(Revision(10)), found: Revision(12) };
        assert_eq!(at_revision_10(false, false).change(change(12)), Err(gap.clone()));
        assert_eq!(later_bookmark(&mut at_revision_10(false, false), 12), Err(gap));
        let mut filtered = at_revision_10(true, false);
        assert_eq!(filtered.change(change(12)).unwrap().len(), 1);
        assert_eq!(later_bookmark(&mut filtered, 20).unwrap().len(), 1);
        assert_eq!(filtered.revision(), Some(Revision(20)));
        assert_eq!(later_bookmark(&mut filtered, 19), Ok(Vec::new()));
        assert_eq!(filtered.change(change(20)), Ok(Vec::new()));
    }

    #[test]
    fn a_change_before_a_snapshot_is_a_gap() {
        let mut cursor = at_revision_10(true, false);
        cursor.forget_revision();
        assert_eq!(
            cursor.change(change(11)),
            Err(DisconnectReason::Gap { known: None, found: Revision(11) })
        );
        assert_eq!(cursor.snapshot(snapshot(OURS, 11)).unwrap().len(), 1);
        assert_eq!(cursor.change(change(12)).unwrap().len(), 1);
    }

    #[test]
    fn events_of_another_cluster_are_refused() {
        let foreign = DisconnectReason::ForeignCluster { expected: OURS, found: FOREIGN };
        let mut cursor = Cursor::new(Some(OURS), Some(Revision(10)), false);
        cursor.begin_stream(member(), false, false);
        assert_eq!(cursor.bookmark(bookmark(FOREIGN, 10, true)), Err(foreign.clone()));
        assert_eq!(cursor.snapshot(snapshot(FOREIGN, 99)), Err(foreign));
        assert!(matches!(cursor.change(change(11)), Err(DisconnectReason::Unexpected(_))));
        assert_eq!(cursor.revision(), Some(Revision(10)));
    }

    #[test]
    fn a_watch_follows_the_cluster_that_replaces_its_own() {
        let mut cursor = at_revision_10(false, false);
        cursor.begin_stream(member(), false, true);
        let successor = with!(snapshot(FOREIGN, 5), replaces = vec![ClusterId(9), OURS]);
        let events = cursor.snapshot(successor.clone()).unwrap();
        let [WatchEvent::Connected(_), replaced, WatchEvent::Snapshot(_)] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!(*replaced, WatchEvent::ClusterReplaced { before: OURS, now: FOREIGN });
        assert_eq!((cursor.cluster(), cursor.revision()), (Some(FOREIGN), Some(Revision(5))));
        assert_eq!(cursor.snapshot(successor).unwrap().len(), 1, "the replacement is reported once");
        let refused = cursor.snapshot(snapshot(OURS, 11));
        assert_eq!(refused, Err(DisconnectReason::ForeignCluster { expected: FOREIGN, found: OURS }));
    }

    #[test]
    fn a_watch_keeps_to_the_first_cluster_that_answers() {
        let mut cursor = Cursor::new(None, None, false);
        cursor.begin_stream(member(), false, false);
        let first = cursor.snapshot(snapshot(OURS, 5)).unwrap();
        assert!(matches!(&first[..], [WatchEvent::Connected(_), WatchEvent::Snapshot(_)]));
        cursor.begin_stream(member(), false, false);
        assert!(matches!(
            cursor.snapshot(snapshot(FOREIGN, 6)),
            Err(DisconnectReason::ForeignCluster { .. })
        ));
        assert_eq!(cursor.cluster(), Some(OURS));
    }

    #[test]
    fn an_older_snapshot_is_refused_from_a_stale_stream_only() {
        let behind = DisconnectReason::Behind { known: Revision(10), found: Revision(9) };
        assert_eq!(at_revision_10(false, false).snapshot(snapshot(OURS, 9)), Err(behind));
        let mut cursor = at_revision_10(false, true);
        assert_eq!(cursor.snapshot(snapshot(OURS, 9)).unwrap().len(), 1);
        assert_eq!(cursor.revision(), Some(Revision(9)));

        for (from_leader, whose) in [(true, "the leader"), (false, "a member that has caught up")] {
            let mut cursor = Cursor::new(Some(OURS), Some(Revision(10)), false);
            cursor.begin_stream(member(), from_leader, false);
            assert_eq!(cursor.snapshot(snapshot(OURS, 8)).unwrap().len(), 2, "{whose} answered");
        }
    }
}
