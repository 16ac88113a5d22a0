//! Link faults of both networks affect single directions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use kenger_harness::{
    Cut, Impairment, LinkFault, LinkId, Namespaces, Network, Proxies, Settings, Traffic, all_links,
    eventually, eventually_some, links_between, within_namespaces,
};

const LIMIT: Duration = Duration::from_secs(20);

async fn dead_links(network: &dyn Network) -> Vec<LinkId> {
    let mut dead = Vec::new();
    for (from, to) in all_links(&[1, 2, 3]) {
        if !network.probe(from, to, 3).await.any_arrived() {
            dead.push((from, to));
        }
    }
    dead
}

/// Checks that nothing passes these links, and waits until all others work.
///
/// A probe lasts 0.4 s, so a stall of the machine can make a working link look dead or slow.
async fn expect_dead(network: &dyn Network, expected: &[LinkId]) {
    eventually(&format!("only {expected:?} are dead"), LIMIT, async || {
        let dead = dead_links(network).await;
        assert!(expected.iter().all(|link| dead.contains(link)), "only {dead:?} are dead");
        dead == expected
    })
    .await;
}

/// Waits until the number of packets that a probe gets through is in this range.
async fn expect_arrivals(
    network: &dyn Network,
    (from, to): LinkId,
    packets: u32,
    expected: RangeInclusive<u32>,
) {
    let what = format!("{expected:?} of {packets} packets arrive from {from} at {to}");
    eventually(&what, LIMIT, async || expected.contains(&network.probe(from, to, packets).await.arrived))
        .await;
}

/// Returns the latency of the first packet that arrives within its probe.
async fn latency(network: &dyn Network, (from, to): LinkId) -> Duration {
    eventually_some("a packet arrives", LIMIT, async || {
        let probe = network.probe(from, to, 1).await;
        probe.any_arrived().then_some(probe.slowest)
    })
    .await
}

fn on(links: impl IntoIterator<Item = LinkId>, fault: LinkFault) -> BTreeMap<LinkId, LinkFault> {
    links.into_iter().map(|link| (link, fault)).collect()
}

async fn single_directions_can_be_cut(network: &mut dyn Network) {
    // A new bridge drops packets at first.
    expect_dead(network, &[]).await;
    let one = network.inject(on([(1, 2)], LinkFault::Cut(Cut::Silent)));
    expect_dead(network, &[(1, 2)]).await;
    let three = network.inject(on([(1, 2), (2, 1), (3, 1)], LinkFault::Cut(Cut::Silent)));
    expect_dead(network, &[(1, 2), (2, 1), (3, 1)]).await;
    network.remove(one);
    // (1, 2) was cut twice.
    expect_dead(network, &[(1, 2), (2, 1), (3, 1)]).await;
    network.remove(three);
    expect_dead(network, &[]).await;
}

async fn single_directions_can_be_throttled(network: &mut dyn Network) {
    let rate = Impairment { bytes_per_second: Some(100_000), ..Impairment::default() };
    let fault = network.inject(on([(2, 3)], LinkFault::Impaired(rate)));
    // The probe sends 300 KB within 0.4 s. 40 KB may pass, and more if the machine stalls.
    expect_arrivals(network, (2, 3), 300, 1..=219).await;
    expect_arrivals(network, (3, 2), 300, 300..=300).await;
    network.remove(fault);
    expect_arrivals(network, (2, 3), 300, 300..=300).await;
}

#[test]
fn network_namespaces_cut_throttle_and_lose_packets() {
    within_namespaces(
        "network_namespaces_cut_throttle_and_lose_packets",
        3,
        async |mut network: Namespaces| {
            single_directions_can_be_cut(&mut network).await;
            single_directions_can_be_throttled(&mut network).await;
            let lossy = Impairment { loss_per_mille: 200, ..Impairment::default() };
            let fault = network.inject(on([(1, 2)], LinkFault::Impaired(lossy)));
            let (lossy, opposite) = (network.probe(1, 2, 500).await, network.probe(2, 1, 500).await);
            // About 400 arrive. This range is more than seven standard deviations wide on each side.
            assert!((300..470).contains(&lossy.arrived), "{lossy:?}");
            assert_eq!(opposite.arrived, 500, "{opposite:?}");
            network.remove(fault);
            assert_eq!(network.probe(1, 2, 500).await.arrived, 500);
        },
    );
}

#[test]
fn network_namespaces_drop_one_kind_of_traffic() {
    within_namespaces("network_namespaces_drop_one_kind_of_traffic", 3, async |mut network: Namespaces| {
        let kinds = [Traffic::NewConnections, Traffic::LargePackets];
        for (dropped, other) in kinds.into_iter().zip(kinds.into_iter().rev()) {
            let fault = network.inject(on([(1, 2)], LinkFault::Drops(dropped)));
            expect_dead(&network, &[]).await;
            eventually("other traffic passes", LIMIT, async || network.passes((1, 2), other).await).await;
            eventually("the opposite link works", LIMIT, async || network.passes((2, 1), dropped).await)
                .await;
            assert!(!network.passes((1, 2), dropped).await, "{dropped:?}");

            network.remove(fault);
            eventually("the link works again", LIMIT, async || network.passes((1, 2), dropped).await).await;
        }
    });
}

#[tokio::test]
async fn proxies_cut_throttle_delay_and_break_connections() {
    let mut network = Proxies::new(3, 1).unwrap();
    single_directions_can_be_cut(&mut network).await;
    single_directions_can_be_throttled(&mut network).await;

    let (delay, jitter) = (Duration::from_millis(150), Duration::from_millis(50));
    let late = Impairment { delay, jitter, ..Impairment::default() };
    let fault = network.inject(on([(1, 2)], LinkFault::Impaired(late)));
    let late = latency(&network, (1, 2)).await;
    assert!(late >= delay, "{late:?}");
    eventually("the opposite link is fast", LIMIT, async || latency(&network, (2, 1)).await < delay).await;
    network.remove(fault);
    eventually("the link is fast again", LIMIT, async || latency(&network, (1, 2)).await < delay).await;

    let breaking = Impairment { loss_per_mille: 999, ..Impairment::default() };
    let fault = network.inject(on([(1, 2)], LinkFault::Impaired(breaking)));
    let broken = network.probe(1, 2, 300).await;
    assert!(broken.arrived < 300, "{broken:?}");
    network.remove(fault);

    let fault = network.inject(on([(1, 2)], LinkFault::Cut(Cut::Reset)));
    // A reset ends the connection in both directions.
    expect_dead(&network, &[(1, 2), (2, 1)]).await;
    network.remove(fault);
    expect_dead(&network, &[]).await;
}

async fn leader_behind_proxies_can_be_cut_off(cut: Cut) {
    let mut network = Proxies::new(3, 2).unwrap();
    let mut cluster = network.start(Settings::default()).await;
    let old = cluster.wait_for_leader().await;
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let [one, other] = others[..] else { panic!("{others:?}") };
    for to in &others {
        let carried = (network.carried_bytes(old, *to), network.carried_bytes(*to, old));
        assert!(
            carried.0 > 0 && carried.1 > 0,
            "the members do not connect through the proxies: {carried:?}"
        );
    }
    let mut links = links_between(&[old], &others);
    links.extend(links_between(&others, &[old]));
    let fault = network.inject(on(links, LinkFault::Cut(cut)));
    let leader_of = async |id| {
        let status = cluster.api(id).status().await?;
        status.leader_id.map(|id| id.0)
    };
    let have_new_leader = async || {
        let leader = leader_of(one).await;
        leader.is_some_and(|leader| leader != old) && leader_of(other).await == leader
    };
    eventually("the others elect another leader", LIMIT, have_new_leader).await;
    let before = network.carried_bytes(old, one);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(network.carried_bytes(old, one), before, "bytes passed a link that is cut");
    network.remove(fault);
    assert_ne!(cluster.wait_until_all_ready().await, old, "the old leader follows the new one");
}

#[tokio::test]
async fn a_leader_behind_proxies_can_be_cut_off_silently() {
    leader_behind_proxies_can_be_cut_off(Cut::Silent).await;
}

#[tokio::test]
async fn a_leader_behind_proxies_can_be_cut_off_by_resets() {
    leader_behind_proxies_can_be_cut_off(Cut::Reset).await;
}
