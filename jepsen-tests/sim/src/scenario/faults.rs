//! Random faults of links, machines and clocks while clients work.

use std::time::Duration;

use jepsen_tests::actors::Recorder;
use jepsen_tests::history::{Fault, MONOTONIC_JUMP, Phase, ProcessEvent, Record};
use tokio::time::{Instant, sleep};
use turmoil::Sim;

use crate::cluster::{CHANGE_TAKES, CLIENTS, Cluster, LATENCY_MAX, LATENCY_MIN, host};

/// The number of kinds of faults that are injected at the same time.
const KINDS: u32 = 4;
/// Time between two faults of one kind, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 300..2_500;
/// Duration of a link fault, in milliseconds.
const LINKS_MS: std::ops::Range<u64> = 300..5_000;
/// Time until a machine starts again, in milliseconds.
const OFF_MS: std::ops::Range<u64> = 50..3_000;
/// Length of a clock jump or a pause, in milliseconds. Some are longer than the time to live of nodes.
const JUMP_MS: std::ops::Range<u64> = 200..6_000;
/// Step of a wall clock, forwards or backwards, in milliseconds.
const WALL_STEP_MS: std::ops::Range<i64> = 1_000..600_000;
/// Highest latency of a slow link, in milliseconds.
const SLOW_MS: std::ops::Range<u64> = 40..400;
/// Round-trip time between all members, in milliseconds. The longest exceed the leader's lease.
const RTT_MS: std::ops::Range<u64> = 100..700;
/// Duration of each sync of a slow disk, in milliseconds.
const SLOW_SYNC_MS: std::ops::RangeInclusive<u64> = 250..=1_000;

/// Injects faults of one kind.
pub(super) struct Faults {
    pub(super) cluster: Cluster,
    pub(super) recorder: Recorder,
    rng: fastrand::Rng,
    next_number: u32,
}

/// Host names: from, to.
type Links = Vec<(String, String)>;

impl Faults {
    /// Each kind has its own `first_number` from 1 to [`KINDS`], so that the numbers of faults are unique.
    pub(super) fn new(cluster: &Cluster, recorder: &Recorder, rng: fastrand::Rng, first_number: u32) -> Self {
        Self { cluster: cluster.clone(), recorder: recorder.clone(), rng, next_number: first_number }
    }

    /// Injects partitions, slow links and lossy links until `end`.
    pub(super) async fn of_links(mut self, end: Instant) {
        while self.wait_for_next(end).await {
            let lasts = Duration::from_millis(self.rng.u64(LINKS_MS)).min(end - Instant::now());
            match self.rng.u32(..11) {
                0..2 => self.partition("partition", split, lasts).await,
                2..4 => self.partition("isolate", isolated, lasts).await,
                4..6 => self.partition("one-way", one_way, lasts).await,
                6 => self.partition("bridge", bridge, lasts).await,
                7 => self.partition("ring", ring, lasts).await,
                8 => self.slow(lasts).await,
                9 => self.latency(lasts).await,
                _ => self.lossy(lasts).await,
            }
        }
    }

    /// Injects kills, power cuts, pauses and slow disks until `end`, and with `new_clusters` also the loss of most members. All members run
    /// again afterwards.
    pub(super) async fn of_machines(mut self, end: Instant, new_clusters: bool) {
        while self.wait_for_next(end).await {
            let off = Duration::from_millis(self.rng.u64(OFF_MS));
            let one = self.random_member();
            match self.rng.u32(..11) {
                0..3 if new_clusters => self.new_cluster(off).await,
                0..3 => self.switch_off("kill", &[one], off).await,
                3..6 => self.switch_off("power-cut", &[one], off).await,
                6..8 => self.switch_off("power-cut-all", &self.cluster.members(), off).await,
                8 => self.slow_disks(off).await,
                _ => self.pause(one).await,
            }
        }
    }

    /// Injects jumps of clocks until `end`.
    pub(super) async fn of_clocks(mut self, end: Instant) {
        while self.wait_for_next(end).await {
            let one = self.random_member();
            if self.rng.bool() {
                self.step_wall_clock(one).await;
            } else {
                self.jump(one).await;
            }
        }
    }

    /// Waits until the next fault. Returns false if `end` comes first.
    pub(super) async fn wait_for_next(&mut self, end: Instant) -> bool {
        let next = Instant::now() + Duration::from_millis(self.rng.u64(PAUSE_MS));
        tokio::time::sleep_until(next.min(end)).await;
        next < end
    }

    pub(super) fn random_member(&mut self) -> u64 {
        let members = self.cluster.members();
        members[self.rng.usize(..members.len())]
    }

    pub(super) fn number(&mut self) -> u32 {
        let number = self.next_number;
        self.next_number += KINDS;
        number
    }

    pub(super) fn record(
        &self,
        (name, number): (&str, u32),
        members: &[u64],
        phase: Phase,
        evidence: impl Into<String>,
        detail: &str,
    ) {
        self.recorder.note(Record::Fault(Fault {
            at: self.recorder.now(),
            name: name.to_owned(),
            number,
            members: members.to_vec(),
            phase,
            evidence: Some(evidence.into()),
            detail: detail.to_owned(),
        }));
    }

    /// Changes each of the links, and waits until the changes are in force.
    async fn change_links(
        &self,
        links: &Links,
        change: impl Fn(&mut Sim<'_>, String, String) + Clone + Send + 'static,
    ) {
        for (from, to) in links.clone() {
            let change = change.clone();
            self.cluster.change(move |sim| change(sim, from, to));
        }
        sleep(CHANGE_TAKES).await;
    }

    async fn partition(
        &mut self,
        name: &str,
        draw: fn(&[u64], &mut fastrand::Rng) -> (Links, Vec<u64>),
        lasts: Duration,
    ) {
        let fault = (name, self.number());
        let (mut links, members) = draw(&self.cluster.members(), &mut self.rng);
        if self.rng.u32(..4) == 0 {
            // Clients cannot reach these members either.
            links.extend(members.iter().flat_map(|id| both_ways(CLIENTS, &host(*id))));
        }
        self.change_links(&links, |sim, from, to| sim.partition_oneway(from, to)).await;
        let detail = links.iter().map(|(from, to)| format!("{from}>{to}")).collect::<Vec<_>>().join(" ");
        let evidence = format!("{} directed links are cut", links.len());
        self.record(fault, &members, Phase::Begin, evidence, &detail);
        sleep(lasts).await;
        self.change_links(&links, |sim, from, to| sim.repair_oneway(from, to)).await;
        self.record(fault, &members, Phase::End, "the links are repaired", "");
    }

    async fn slow(&mut self, lasts: Duration) {
        let fault = ("slow", self.number());
        let longest = Duration::from_millis(self.rng.u64(SLOW_MS));
        let links = self.random_links();
        self.change_links(&links, move |sim, a, b| sim.set_link_max_message_latency(a, b, longest)).await;
        let evidence = format!("the latency of {} links is up to {longest:?}", links.len());
        self.record(fault, &self.cluster.members(), Phase::Begin, evidence, "");
        sleep(lasts).await;
        self.change_links(&links, |sim, a, b| sim.set_link_max_message_latency(a, b, LATENCY_MAX)).await;
        self.record(fault, &self.cluster.members(), Phase::End, "the latency is normal", "");
    }

    async fn latency(&mut self, lasts: Duration) {
        let fault = ("latency", self.number());
        let rtt = Duration::from_millis(self.rng.u64(RTT_MS));
        let links = self.all_links();
        self.change_links(&links, move |sim, a, b| sim.set_link_latency(a, b, rtt / 2)).await;
        self.record(fault, &self.cluster.members(), Phase::Begin, format!("a round trip takes {rtt:?}"), "");

        sleep(lasts).await;
        self.change_links(&links, |sim, a, b| sim.set_link_latency(a, b, LATENCY_MIN)).await;
        self.change_links(&links, |sim, a, b| sim.set_link_max_message_latency(a, b, LATENCY_MAX)).await;
        self.record(fault, &self.cluster.members(), Phase::End, "the latency is normal", "");
    }

    /// Slows down all disks, and meanwhile cuts the power of one member, which then has many unsynced writes.
    async fn slow_disks(&mut self, lasts: Duration) {
        let fault = ("slow-disks", self.number());
        let members = self.cluster.members();
        members.iter().for_each(|id| self.cluster.machine(*id).disk().set_sync_time(SLOW_SYNC_MS));
        self.record(fault, &members, Phase::Begin, format!("a sync takes {SLOW_SYNC_MS:?} ms"), "");

        sleep(lasts / 2).await;
        let one = self.random_member();
        self.switch_off("power-cut", &[one], lasts).await;

        members.iter().for_each(|id| self.cluster.machine(*id).disk().reset_sync_time());
        self.record(fault, &members, Phase::End, "syncs are fast again", "");
    }

    async fn lossy(&mut self, lasts: Duration) {
        let fault = ("lossy", self.number());
        let rate = 0.002 + 0.03 * self.rng.f64();
        let links = self.random_links();
        self.change_links(&links, move |sim, a, b| sim.set_link_fail_rate(a, b, rate)).await;
        let evidence =
            format!("one in {:.0} messages on {} links breaks their connections", 1.0 / rate, links.len());
        self.record(fault, &self.cluster.members(), Phase::Begin, evidence, "");
        sleep(lasts).await;
        self.change_links(&links, |sim, a, b| sim.set_link_fail_rate(a, b, 0.0)).await;
        self.record(fault, &self.cluster.members(), Phase::End, "the links lose nothing", "");
    }

    /// Returns each pair of members once.
    fn all_links(&self) -> Links {
        let all = self.cluster.members();
        let pairs =
            all.iter().flat_map(|a| all.iter().filter(move |b| a < *b).map(move |b| (host(*a), host(*b))));
        pairs.collect()
    }

    /// Returns a random selection of pairs of members, at least one pair.
    fn random_links(&mut self) -> Links {
        let mut links = self.all_links();
        self.rng.shuffle(&mut links);
        let count = self.rng.usize(1..=links.len());
        links.truncate(count);
        links
    }

    async fn switch_off(&mut self, name: &str, members: &[u64], lasts: Duration) {
        let fault = (name, self.number());
        for id in members {
            if name == "kill" { self.cluster.kill(*id) } else { self.cluster.cut_power(*id) }
        }
        sleep(CHANGE_TAKES).await;
        for id in members {
            self.recorder.note_process(&format!("member {id}"), ProcessEvent::Killed);
        }
        self.record(fault, members, Phase::Begin, "the processes have ended", "");
        sleep(lasts).await;
        // Members that were removed meanwhile stay off.
        let current = self.cluster.members();
        let back = || members.iter().filter(|id| current.contains(id));
        back().for_each(|id| self.cluster.start(*id));
        sleep(CHANGE_TAKES).await;
        for id in back() {
            self.recorder.note_process(&format!("member {id}"), ProcessEvent::Started);
        }
        self.record(fault, members, Phase::End, "the processes were started again", "");
    }

    /// Simulates a stopped process: holds back all messages from and to the member, lets its clock jump ahead, and
    /// delivers the messages. turmoil cannot stop a host, so the process runs on meanwhile.
    async fn pause(&mut self, id: u64) {
        let fault = ("pause", self.number());
        let lasts = Duration::from_millis(self.rng.u64(JUMP_MS));
        let others = self.cluster.members().into_iter().filter(|other| *other != id).map(host);
        let links: Links = others.chain([CLIENTS.to_owned()]).map(|other| (host(id), other)).collect();
        self.change_links(&links, |sim, a, b| sim.hold(a, b)).await;
        self.record(fault, &[id], Phase::Begin, "its messages are held back", &format!("{lasts:?}"));
        sleep(lasts).await;
        self.cluster.machine(id).jump(lasts);
        self.change_links(&links, |sim, a, b| sim.release(a, b)).await;
        self.record(fault, &[id], Phase::End, "its messages are delivered", "");
    }

    /// Lets the member's monotonic clock jump ahead while its links work.
    async fn jump(&mut self, id: u64) {
        let fault = (MONOTONIC_JUMP, self.number());
        let time = Duration::from_millis(self.rng.u64(JUMP_MS));
        let is_running = self.cluster.machine(id).jump(time);
        sleep(CHANGE_TAKES).await;
        let evidence = if is_running { "its clock has jumped" } else { "it was switched off" };
        self.record(fault, &[id], Phase::Begin, evidence, &format!("{time:?}"));
        self.record(fault, &[id], Phase::End, "over", "");
    }

    async fn step_wall_clock(&mut self, id: u64) {
        let fault = ("wall-clock", self.number());
        let ms = self.rng.i64(WALL_STEP_MS) * if self.rng.bool() { 1 } else { -1 };
        self.cluster.machine(id).step_wall_clock(ms);
        self.record(fault, &[id], Phase::Begin, format!("its wall clock stepped by {ms} ms"), "");
        self.record(fault, &[id], Phase::End, "over", "");
        sleep(CHANGE_TAKES).await;
    }
}

fn both_ways(a: &str, b: &str) -> [(String, String); 2] {
    [(a.to_owned(), b.to_owned()), (b.to_owned(), a.to_owned())]
}

fn between(group: &[u64], rest: &[u64]) -> Links {
    group.iter().flat_map(|a| rest.iter().flat_map(|b| both_ways(&host(*a), &host(*b)))).collect()
}

fn split(all: &[u64], rng: &mut fastrand::Rng) -> (Links, Vec<u64>) {
    let mut all = all.to_vec();
    rng.shuffle(&mut all);
    let (group, rest) = all.split_at(rng.usize(1..=all.len() / 2));
    (between(group, rest), group.to_vec())
}

fn isolated(all: &[u64], rng: &mut fastrand::Rng) -> (Links, Vec<u64>) {
    let one = all[rng.usize(..all.len())];
    let rest: Vec<_> = all.iter().copied().filter(|id| *id != one).collect();
    (between(&[one], &rest), vec![one])
}

/// Cuts only the messages from a group of members, or only those to it.
fn one_way(all: &[u64], rng: &mut fastrand::Rng) -> (Links, Vec<u64>) {
    let (links, members) = if rng.bool() { isolated(all, rng) } else { split(all, rng) };
    let is_outgoing = rng.bool();
    let group: Vec<_> = members.iter().map(|id| host(*id)).collect();
    let links = links.into_iter().filter(|(from, _)| group.contains(from) == is_outgoing).collect();
    (links, members)
}

/// Cuts the links between two groups. One further member reaches both.
fn bridge(all: &[u64], rng: &mut fastrand::Rng) -> (Links, Vec<u64>) {
    let mut all = all.to_vec();
    rng.shuffle(&mut all);
    let (group, rest) = all[1..].split_at((all.len() - 1) / 2);
    (between(group, rest), group.to_vec())
}

/// Leaves each member two neighbours. Three members are a ring already, so one of their links is cut.
fn ring(all: &[u64], rng: &mut fastrand::Rng) -> (Links, Vec<u64>) {
    if all.len() < 4 {
        return bridge(all, rng);
    }
    let mut all = all.to_vec();
    rng.shuffle(&mut all);
    let count = all.len();
    let far = |a: usize, b: usize| (a + 1) % count != b && (b + 1) % count != a;
    let pairs = (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))).filter(|(a, b)| far(*a, *b));
    (pairs.flat_map(|(a, b)| both_ways(&host(all[a]), &host(all[b]))).collect(), all.clone())
}
