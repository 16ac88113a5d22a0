//! The verdict on the nodes of one namespace, as reports arrive and time passes.

use kenger_state::{NodeSpec, Proposal, ResourceWrite};
use kenger_types::api::NodeAddress;

use super::*;

const TICK: Duration = Duration::from_millis(500);

/// One namespace, whose nodes have the ids 1, 2, and so on.
struct World {
    state: State,
    verdicts: Verdicts,
    now: Instant,
    gateways: Vec<Gateway>,
    writes: usize,
}

struct Gateway {
    revision: Revision,
    namespaces: BTreeSet<NamespaceName>,
    votes: BTreeMap<NamespaceName, HealthVotes>,
}

fn web() -> NamespaceName {
    "web".parse().unwrap()
}

impl World {
    fn new(versions: &[&str]) -> Self {
        let mut world = Self {
            state: State::default(),
            verdicts: Verdicts::default(),
            now: Instant::now(),
            gateways: Vec::new(),
            writes: 0,
        };
        world.apply(Command::Upgrade { schema: Schema::NEWEST });
        for (port, version) in (1..).zip(versions) {
            world.register(port, &[("version", version)]);
        }
        world
    }

    fn apply(&mut self, command: Command) {
        self.state.apply(&Proposal::new(1, command)).result.unwrap();
    }

    fn register(&mut self, port: u16, metadata: &[(&str, &str)]) {
        let key = NodeAddress {
            ns: web(),
            host: "127.0.0.1".parse().unwrap(),
            port: port.to_string().parse().unwrap(),
        };
        let metadata = serde_json::to_value(BTreeMap::from_iter(metadata.iter().copied())).unwrap();
        let node = NodeSpec { metadata: serde_json::from_value(metadata).unwrap(), ..NodeSpec::default() };
        self.apply(Command::Register { key, node, create_namespace: true, if_revision: None });
    }

    /// Replaces all reports. Each lists the failing nodes, and those on which the gateway abstains.
    fn report(&mut self, gateways: &[(&[u64], &[u64])]) -> &mut Self {
        let gateway = |(failing, abstaining): &(&[u64], &[u64])| {
            let mut votes = HealthVotes::default();
            votes.failing = failing.iter().copied().map(NodeId).collect();
            votes.abstaining = abstaining.iter().copied().map(NodeId).collect();
            votes.panic_percent = 50;
            let votes = BTreeMap::from_iter((!votes.is_empty()).then(|| (web(), votes)));
            Gateway { revision: self.state.revision(), namespaces: [web()].into(), votes }
        };
        self.gateways = gateways.iter().map(gateway).collect();
        self
    }

    /// Lets the leader decide once, and returns the marked nodes.
    fn tick(&mut self) -> Vec<u64> {
        self.now += TICK;
        let ballots = self.gateways.iter();
        let ballots: Vec<_> = ballots
            .map(|it| Ballot { revision: it.revision, namespaces: &it.namespaces, votes: &it.votes })
            .collect();
        if let Some(command) = self.verdicts.next(&self.state, &ballots, self.now) {
            self.writes += 1;
            self.apply(command);
        }
        self.state.nodes().filter(|node| node.is_unhealthy).map(|node| node.id.0).collect()
    }
}

#[test]
fn a_node_is_unhealthy_while_it_fails_at_every_gateway_that_votes() {
    for (reports, expected) in [
        (&[(&[1][..], &[][..])][..], &[1][..]),
        (&[(&[1], &[]), (&[1], &[])], &[1]),
        (&[(&[1], &[]), (&[], &[1])], &[1]),
        (&[(&[1], &[]), (&[], &[])], &[]),
        (&[(&[1], &[]), (&[2], &[])], &[]),
        (&[(&[], &[1])], &[]),
        (&[], &[]),
    ] {
        let mut fresh = World::new(&["v1", "v1"]);
        assert_eq!(fresh.report(reports).tick(), expected, "{reports:?}");

        let mut marked = World::new(&["v1", "v1"]);
        assert_eq!(marked.report(&[(&[1], &[])]).tick(), [1]);
        assert_eq!(marked.report(reports).tick(), expected, "{reports:?}");
    }
}

#[test]
fn failing_nodes_do_not_take_turns_while_reports_lag() {
    let mut world = World::new(&["v1", "v1", "v1"]);
    assert_eq!(world.report(&[(&[1], &[])]).tick(), [1]);
    for _ in 0..3 {
        assert!(world.report(&[(&[1, 2], &[])]).tick().is_empty());
        assert!(world.tick().is_empty());
    }
}

#[test]
fn each_version_keeps_enough_nodes() {
    let mut world = World::new(&["v1", "v1", "v1", "v1", "v2"]);
    assert_eq!(world.report(&[(&[1, 2, 5], &[])]).tick(), [1, 2]);
    assert_eq!(world.report(&[(&[1, 2, 3], &[])]).tick(), [0; 0]);

    world.gateways[0].votes.get_mut(&web()).unwrap().panic_percent = 0;
    world.gateways[0].revision = world.state.revision();
    assert_eq!(world.tick(), [1, 2, 3]);

    world.apply(Command::DeleteNode { id: NodeId(4), if_revision: None });
    assert_eq!(world.tick(), [0; 0]);
}

#[test]
fn a_node_that_no_gateway_has_reached_replaces_no_other() {
    let mut world = World::new(&["v1", "v1"]);
    assert_eq!(world.report(&[(&[1], &[2])]).tick(), [0; 0]);
    assert_eq!(world.report(&[(&[1], &[2]), (&[1], &[])]).tick(), [1]);
}

#[test]
fn the_panic_threshold_does_not_doubt_nodes_that_report_their_own_failure() {
    let mut world = World::new(&["v1"]);
    for port in [2, 3] {
        world.register(port, &[("version", "v1"), (UNHEALTHY_KEY, "true")]);
    }
    assert_eq!(world.report(&[(&[2, 3], &[])]).tick(), [2, 3]);
}

#[test]
fn a_vote_from_before_a_registration_does_not_count() {
    let mut world = World::new(&["v1", "v1"]);
    assert_eq!(world.report(&[(&[1], &[])]).tick(), [1]);
    assert_eq!(world.tick(), [1]);

    world.register(1, &[("version", "v1")]);
    assert_eq!(world.tick(), [0; 0]);
    assert_eq!(world.report(&[(&[1], &[])]).tick(), [1]);
}

#[test]
fn a_gateway_votes_only_in_its_namespaces() {
    let mut world = World::new(&["v1", "v1"]);
    world.report(&[(&[1], &[]), (&[], &[])]).gateways[1].namespaces.clear();
    assert_eq!(world.tick(), [1]);

    world.gateways[0].namespaces.clear();
    assert_eq!(world.tick(), [0; 0]);
}

#[test]
fn a_policy_turns_the_verdict_off() {
    let mut world = World::new(&["v1", "v1"]);
    assert_eq!(world.report(&[(&[1], &[])]).tick(), [1]);

    let mut policy = Policy::default();
    policy.health.gateways_only = Some(true);
    world.apply(Command::write_resources([ResourceWrite::put("web", &policy).unwrap()]));
    assert_eq!(world.tick(), [0; 0]);
}

#[test]
fn a_flapping_node_costs_few_writes_and_returns_soon_after() {
    let mut world = World::new(&["v1", "v1"]);
    for tick in 0..1_200 {
        world.report(&[(if tick % 2 == 0 { &[1] } else { &[] }, &[])]).tick();
    }
    assert!(world.writes <= 2 * 60 + 2, "{} writes in ten minutes", world.writes);

    assert_eq!((0..21).map(|_| world.tick()).last(), Some(Vec::new()));
}

#[test]
fn a_flapping_node_returns_immediately_if_its_version_needs_it() {
    let mut world = World::new(&["v1", "v1"]);
    for failing in [&[1][..], &[], &[1], &[]] {
        world.report(&[(failing, &[])]).tick();
    }
    assert_eq!(world.tick(), [1]);
    assert_eq!(world.report(&[(&[2], &[])]).tick(), [2]);
}

#[test]
fn thousands_of_nodes_cost_few_writes_and_no_history() {
    let mut world = World::new(&["v1"; 10_000]);
    let history = world.state.audit().clone();
    world.report(&[(&Vec::from_iter(1..=5_000), &[])]);
    assert_eq!((0..7).map(|_| world.tick().len()).last(), Some(5_000));
    assert_eq!((world.writes, world.state.audit()), (5, &history));
}
