//! Cuts links between members, in shapes that have found errors in other systems.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;

use crate::actors::Testbed;
use crate::harness::{Cut, LinkFault, LinkFaultsId, LinkId, MemberId, all_links, links_between};
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members::{all_links_work, dead_links, format_ids, leader, sorted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A random minority is separated from the others.
    Halves,
    /// As `Halves`, with the leader in the minority.
    LeaderInMinority,
    /// The leader's packets are dropped; it still receives those of the others.
    MuteLeader,
    /// The packets to the leader are dropped; the others still receive its packets.
    DeafLeader,
    /// Two separated halves, and one member that is connected with both.
    Bridge,
    /// Each member is connected only with its neighbours in a ring. With three members that would cut
    /// nothing, so there each member can only send to the next one.
    Ring,
}

/// The links that a shape cuts.
struct Partitioned {
    links: BTreeSet<LinkId>,
    members: Vec<MemberId>,
    detail: String,
}

impl Shape {
    fn partition(self, testbed: &mut Testbed, leader: Option<MemberId>) -> Result<Partitioned, String> {
        let ids = testbed.ids();
        let mut order = testbed.choose(&ids, ids.len());
        let need_leader = || leader.ok_or("there is no leader".to_owned());
        let minority = testbed.minority();
        Ok(match self {
            Shape::Halves => halves(&order[..minority], &order[minority..]),
            Shape::LeaderInMinority => {
                let leader = need_leader()?;
                order.sort_by_key(|id| *id != leader);
                halves(&order[..minority], &order[minority..])
            }
            Shape::MuteLeader | Shape::DeafLeader => {
                let leader = need_leader()?;
                order.retain(|id| *id != leader);
                let (links, direction) = if self == Shape::MuteLeader {
                    (links_between(&[leader], &order), "from")
                } else {
                    (links_between(&order, &[leader]), "to")
                };
                let detail = format!("one way, {direction} the leader {leader}");
                Partitioned { links, members: vec![leader], detail }
            }
            Shape::Bridge => {
                let (bridge, others) = (order[0], &order[1..]);
                let (one, other) = others.split_at(others.len() / 2);
                let Partitioned { links, members, .. } = halves(one, other);
                let (one, other) = (format_ids(&sorted(one.to_vec())), format_ids(&sorted(other.to_vec())));
                Partitioned { links, members, detail: format!("{one} | {bridge} | {other}") }
            }
            Shape::Ring => ring(&order),
        })
    }
}

fn halves(minority: &[MemberId], majority: &[MemberId]) -> Partitioned {
    let mut links = links_between(minority, majority);
    links.extend(links_between(majority, minority));
    let (minority, majority) = (sorted(minority.to_vec()), sorted(majority.to_vec()));
    let detail = format!("{} | {}", format_ids(&minority), format_ids(&majority));
    Partitioned { links, members: minority, detail }
}

fn ring(order: &[MemberId]) -> Partitioned {
    let next = |index: usize| order[(index + 1) % order.len()];
    let mut kept: BTreeSet<LinkId> = (0..order.len()).map(|index| (order[index], next(index))).collect();
    if order.len() > 3 {
        kept.extend((0..order.len()).map(|index| (next(index), order[index])));
    }
    let words: Vec<_> = order.iter().map(ToString::to_string).collect();
    let arrow = if order.len() > 3 { " - " } else { " > " };
    let detail = format!("{}{arrow}{}", words.join(arrow), order[0]);
    let links = all_links(order).difference(&kept).copied().collect();
    Partitioned { links, members: sorted(order.to_vec()), detail }
}

pub(crate) struct Partition {
    shape: Shape,
    cut: Option<(LinkFaultsId, Vec<LinkId>)>,
}

impl Partition {
    pub(crate) fn boxed(shape: Shape) -> Box<dyn Nemesis> {
        Box::new(Self { shape, cut: None })
    }
}

impl Nemesis for Partition {
    /// A bridge is part of two majorities, and no leader in one of the halves can serve both.
    fn impaired(&self, testbed: &Testbed, fault: &Injected) -> Vec<MemberId> {
        if self.shape == Shape::Bridge { testbed.ids() } else { fault.members.clone() }
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let leader = leader(testbed).await;
            let Partitioned { links, members, detail } = self.shape.partition(testbed, leader)?;
            let ids = testbed.ids();
            let open: Vec<_> = all_links(&ids).difference(&links).copied().collect();
            let open_worked_before = dead_links(&*testbed.network, &open).await.is_empty();
            // Some firewalls reset connections, others drop packets.
            let cut =
                if testbed.network.can_reset() && testbed.rng.bool() { Cut::Reset } else { Cut::Silent };
            let faults: BTreeMap<_, _> = links.iter().map(|link| (*link, LinkFault::Cut(cut))).collect();
            let id = testbed.network.inject(faults);
            let links: Vec<_> = links.into_iter().collect();
            // A reset ends the connection in both directions, so the opposite links need not work.
            let is_opposite = |link: &LinkId| links.contains(&(link.1, link.0));
            let open: Vec<_> =
                open.iter().filter(|link| cut == Cut::Silent || !is_opposite(link)).copied().collect();
            let are_cut = dead_links(&*testbed.network, &links).await.len() == links.len();
            // Links that another fault has cut need not work, either.
            let others_work = !open_worked_before || all_links_work(&*testbed.network, &open).await;
            let evidence = (are_cut && others_work).then(|| {
                format!(
                    "no packet arrives over the {} links, and some do over {} others",
                    links.len(),
                    open.len()
                )
            });
            self.cut = Some((id, links));
            Ok(Injected { members, evidence, detail: format!("{detail}, {cut:?}") })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let (id, links) = self.cut.take()?;
            testbed.network.remove(id);
            let work = all_links_work(&*testbed.network, &links).await;
            work.then(|| format!("packets arrive over each of the {} links again", links.len()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_each_of_five_members_reaches_two_others_and_each_of_three_one() {
        for (members, reached) in [(vec![1, 2, 3, 4, 5], 2), (vec![3, 1, 2], 1)] {
            let Partitioned { links, .. } = ring(&members);
            for id in &members {
                let from = links.iter().filter(|link| link.0 == *id).count();
                let to = links.iter().filter(|link| link.1 == *id).count();
                assert_eq!(
                    (from, to),
                    (members.len() - 1 - reached, members.len() - 1 - reached),
                    "{links:?}"
                );
            }
        }
    }

    #[test]
    fn halves_are_separated_in_both_directions_and_connected_within() {
        let Partitioned { links, members, detail } = halves(&[5, 2], &[1, 3, 4]);
        assert_eq!((links.len(), members, &*detail), (12, vec![2, 5], "2 and 5 | 1, 3 and 4"));
        assert!(links.iter().all(|(from, to)| links.contains(&(*to, *from))));
        assert!(!links.contains(&(2, 5)) && !links.contains(&(1, 4)) && links.contains(&(5, 4)));
    }
}
