//! Makes links slow and lossy, like a damaged cable or a network that a backup saturates.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};

use crate::actors::Testbed;
use crate::harness::{
    Impairment, LinkFault, LinkFaultsId, LinkId, MemberId, ProbeResult, all_links, links_between,
};
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members::{all_links_work, format_ids, leader};

const LOSS_PER_MILLE: std::ops::RangeInclusive<u16> = 50..=200;
/// With proxies a loss breaks the whole connection, so it must be rarer.
const BREAKS_PER_MILLE: std::ops::RangeInclusive<u16> = 2..=20;
const BYTES_PER_SECOND: std::ops::RangeInclusive<u64> = 40_000..=150_000;
const DELAY_MS: std::ops::RangeInclusive<u64> = 10..=80;
const JITTER_MS: std::ops::RangeInclusive<u64> = 0..=60;
/// Enough packets that at least one is lost, except with a probability below 1 in 10,000.
const PROBE_PACKETS: u32 = 300;

#[derive(Default)]
pub(crate) struct SlowLinks {
    impaired: Option<(LinkFaultsId, Vec<LinkId>)>,
}

impl SlowLinks {
    pub(crate) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for SlowLinks {
    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let (links, members, which) = choose_links(testbed).await;
            let impairment = random_impairment(testbed);
            let faults: BTreeMap<_, _> =
                links.iter().map(|link| (*link, LinkFault::Impaired(impairment))).collect();
            let id = testbed.network.inject(faults);
            let evidence = evidence(testbed, &links, impairment).await;
            let detail = format!(
                "{which}; {} to {} ms, {} bytes/s, {} of 1000 lost",
                impairment.delay.as_millis(),
                (impairment.delay + impairment.jitter).as_millis(),
                impairment.bytes_per_second.unwrap_or_default(),
                impairment.loss_per_mille
            );
            self.impaired = Some((id, links));
            Ok(Injected { members, evidence, detail })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let (id, links) = self.impaired.take()?;
            testbed.network.remove(id);
            all_links_work(&*testbed.network, &links)
                .await
                .then(|| "packets arrive over all links".to_owned())
        })
    }
}

/// Chooses all links, or those from one member, or those from and to one member.
async fn choose_links(testbed: &mut Testbed) -> (Vec<LinkId>, Vec<MemberId>, String) {
    let ids = testbed.ids();
    let leader = leader(testbed).await;
    let random = testbed.choose(&ids, 1)[0];
    let one = leader.filter(|_| testbed.rng.bool()).unwrap_or(random);
    let others: Vec<_> = ids.iter().copied().filter(|id| *id != one).collect();
    let mut links = links_between(&[one], &others);
    match testbed.rng.u32(..3) {
        0 => (all_links(&ids).into_iter().collect(), ids.clone(), "all links".to_owned()),
        1 => (links.into_iter().collect(), vec![one], format!("from {one} to {}", format_ids(&others))),
        _ => {
            links.extend(links_between(&others, &[one]));
            (links.into_iter().collect(), vec![one], format!("from and to {one}"))
        }
    }
}

fn random_impairment(testbed: &mut Testbed) -> Impairment {
    let can_delay = testbed.network.can_delay();
    let rng = &mut testbed.rng;
    let impairment = Impairment {
        delay: Duration::from_millis(rng.u64(DELAY_MS)),
        jitter: Duration::from_millis(rng.u64(JITTER_MS)),
        bytes_per_second: Some(rng.u64(BYTES_PER_SECOND)),
        loss_per_mille: rng.u16(if can_delay { BREAKS_PER_MILLE } else { LOSS_PER_MILLE }),
    };
    if can_delay { impairment } else { impairment.without_delay() }
}

/// Returns evidence that each link delays or loses packets.
pub(super) async fn evidence(testbed: &Testbed, links: &[LinkId], impairment: Impairment) -> Option<String> {
    let network = &*testbed.network;
    if impairment.delay.is_zero() {
        let probes = links.iter().map(|(from, to)| network.probe(*from, *to, PROBE_PACKETS));
        let arrived: Vec<_> = join_all(probes).await.iter().map(|result| result.arrived).collect();
        let all_lose = arrived.iter().all(|arrived| *arrived < PROBE_PACKETS);
        return all_lose.then(|| format!("of {PROBE_PACKETS} packets over each link arrived {arrived:?}"));
    }
    let results = join_all(links.iter().map(|(from, to)| network.probe(*from, *to, 1))).await;
    let is_late = |result: &ProbeResult| !result.any_arrived() || result.slowest >= impairment.delay;
    let times: Vec<_> = results.iter().map(|result| result.slowest.as_millis()).collect();
    results.iter().all(is_late).then(|| format!("a packet over each link took {times:?} ms"))
}
