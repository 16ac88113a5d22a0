//! Tests the conclusions from given vitals.

use super::*;
use crate::peer::LinkFault::{Closed, NoNewConnections, Stalled, Untested};

fn ids(ids: &[u64]) -> Members {
    ids.iter().copied().map(MemberId).collect()
}

/// `disk_waits_ms` has one value for each voter.
fn view(disk_waits_ms: &[u64], faults: &[(u64, u64, LinkFault)]) -> View {
    let vitals = (1..).zip(disk_waits_ms).map(|(id, wait_ms)| {
        let links =
            faults.iter().filter(|(from, ..)| *from == id).map(|(_, to, fault)| (MemberId(*to), *fault));
        let disk_wait = Duration::from_millis(*wait_ms);
        (
            MemberId(id),
            Vitals { uptime: RECONNECT_TIME, disk_wait, links: links.collect(), ..Vitals::default() },
        )
    });
    let vitals: BTreeMap<_, _> = vitals.collect();
    let members: Members = vitals.keys().copied().collect();
    View { timing: Timing::default(), voter_sets: vec![members.clone()], members, vitals }
}

#[test]
fn a_leader_is_outranked_only_by_members_that_would_serve_more() {
    for (disks, faults, better) in [
        ([0, 0, 0], &[][..], &[][..]),
        ([900, 0, 0], &[], &[]),
        ([1_000, 0, 0], &[], &[2, 3]),
        ([3_000, 2_500, 2_500], &[], &[]),
        ([9_000, 9_000, 0], &[], &[]),
        ([0, 9_000, 0], &[], &[]),
        ([0, 0, 0], &[(1, 2, Stalled), (1, 3, Stalled)], &[2, 3]),
        ([0, 0, 0], &[(2, 1, Closed)], &[3]),
        ([0, 0, 0], &[(2, 3, Closed)], &[]),
        ([0, 0, 0], &[(2, 1, NoNewConnections), (3, 1, NoNewConnections)], &[2, 3]),
        ([0, 0, 0], &[(1, 3, Closed), (2, 3, Untested)], &[]),
        ([0, 0, 0], &[(1, 2, Untested), (1, 3, Untested)], &[]),
    ] {
        assert_eq!(view(&disks, faults).better_than(MemberId(1)), ids(better), "{disks:?} {faults:?}");
    }
}

#[test]
fn successors_are_ordered_by_their_links_and_disks_before_their_logs() {
    for (disks, faults, successors) in [
        ([0, 0, 0], &[][..], &[3, 2][..]),
        ([0, 0, 0], &[(1, 3, NoNewConnections), (2, 3, NoNewConnections)], &[2, 3]),
        ([0, 0, 0], &[(1, 3, Stalled), (2, 3, Stalled)], &[2]),
        ([0, 0, 9_000], &[], &[2]),
        ([0, 0, 0], &[(1, 3, Untested), (2, 3, Untested)], &[2, 3]),
        ([0, 0, 0], &[(1, 2, Untested), (1, 3, Untested), (2, 3, Untested)], &[3, 2]),
        ([0, 9_000, 0], &[(3, 1, Closed)], &[]),
    ] {
        let ordered = view(&disks, faults).successors(vec![MemberId(3), MemberId(2)]);
        assert_eq!(Vec::from_iter(ordered.iter().map(|id| id.0)), successors, "{disks:?} {faults:?}");
    }
}

#[test]
fn no_combination_of_link_faults_moves_leadership_twice() {
    let links = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    for combination in 0..1_usize << (2 * links.len()) {
        let faults = links.iter().enumerate().filter_map(|(index, (from, to))| {
            Some((*from, *to, *[Untested, NoNewConnections, Stalled].get(combination >> (2 * index) & 3)?))
        });
        let faults: Vec<_> = faults.collect();
        let view = view(&[0; 3], &faults);
        for next in view.better_than(MemberId(1)) {
            assert_eq!(view.better_than(next), ids(&[]), "{faults:?}");
        }
    }
}

#[test]
fn only_members_that_work_together_count_as_spare() {
    for (disks, faults, surplus) in [
        (&[0][..], &[][..], Some(0)),
        (&[0, 0], &[], Some(0)),
        (&[0, 0, 0], &[], Some(1)),
        (&[0, 0, 0], &[(1, 2, Stalled)], Some(0)),
        (&[0, 0, 0, 0, 2_000], &[], Some(1)),
        (&[0; 5], &[(1, 2, Stalled), (1, 3, Stalled), (4, 1, Closed)], Some(1)),
        (&[0, 6_000, 6_000], &[], None),
    ] {
        let view = view(disks, faults);
        assert_eq!(view.surplus(&view.sound(&view.members)), surplus, "{disks:?} {faults:?}");
    }
}

#[test]
fn a_pending_change_needs_both_majorities() {
    let view = View { voter_sets: vec![ids(&[1, 2, 3]), ids(&[1, 2])], ..view(&[0; 3], &[]) };
    assert_eq!([&[1, 2, 3][..], &[1, 3]].map(|running| view.surplus(&ids(running))), [Some(0), None]);
}
