//! Nodes whose host name has several addresses, or changing ones.

use super::*;

fn named(port: u16) -> Node {
    with!(node("demo", port, 100), host = "web".parse().unwrap())
}

impl Sim {
    async fn resolve(&self, ips: &[&str]) {
        let ips: Vec<_> = ips.iter().map(|ip| ip.parse().unwrap()).collect();
        self.router.set_addresses(&named(1).host, &ips);
        self.pass(20 * SECOND).await;
    }

    fn endpoint_at(&self, ip: &str) -> Arc<Endpoint> {
        let is_wanted = |endpoint: &&Arc<Endpoint>| endpoint.address.unwrap().ip().to_string() == ip;
        Arc::clone(self.table("demo").endpoints().find(is_wanted).unwrap())
    }

    /// Returns the rounded percentage of the requests that the named node gets.
    fn named_percent(&self) -> u32 {
        (self.traffic(&Choice::Random)[&1] + 500) / 1_000
    }

    fn refuse(&self, ip: &str) {
        self.endpoint_at(ip).record_connect_error(ErrorKind::ConnectionRefused);
        self.router.update_reachability();
    }
}

#[tokio::test(start_paused = true)]
async fn the_addresses_of_a_name_divide_its_weight_and_fail_separately() {
    let sim = Sim::new(vec![named(1), node("demo", 2, 100)]);
    sim.resolve(&["127.0.1.1", "127.0.1.2", "127.0.1.3"]).await;
    assert_eq!((sim.ports(), sim.named_percent()), (vec![2, 1, 1, 1], 50));

    sim.refuse("127.0.1.1");
    assert_eq!((sim.ports(), sim.named_percent()), (vec![2, 1, 1], 50));
    assert!(sim.router.node_uses(10).is_empty(), "the node is fit");
    assert!(sim.router.failing_addresses(10)[&demo()].to_string().starts_with("web:1 (127.0.1.1): "));

    let health = sim.router.node_healths(&demo()).unwrap().pop().unwrap();
    let addresses: Vec<_> = health.addresses.iter().map(|address| address.is_healthy).collect();
    assert_eq!((health.is_healthy, addresses), (true, vec![false, true, true]));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_ignores_ipv6_has_its_whole_weight_and_no_problem() {
    let sim = Sim::new(vec![named(1), node("demo", 2, 100)]);
    sim.resolve(&["127.0.1.1", "::1"]).await;
    sim.refuse("::1");
    assert_eq!((sim.named_percent(), sim.router.failing_addresses(10).len()), (50, 0));
}

#[tokio::test(start_paused = true)]
async fn a_lost_address_is_retired_but_a_drain_waits_for_its_requests() {
    let mut sim = Sim::new(vec![named(1), node("demo", 2, 100)]);
    sim.resolve(&["127.0.1.1", "127.0.1.2"]).await;
    let requests = ["127.0.1.1", "127.0.1.2"].map(|ip| InFlight::new(sim.endpoint_at(ip), 0));

    sim.resolve(&["127.0.1.2"]).await;
    assert_eq!(requests.each_ref().map(|request| request.endpoint.is_live()), [false, true]);

    sim.apply(vec![put(with!(named(1), draining_weight = Some(named(1).weight)))]);
    assert_eq!(Vec::from_iter(sim.router.draining().iter().map(|(_, node)| node.in_flight)), [2]);
    drop(requests);
    assert!(sim.router.draining().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_is_reported_once_only_streams_are_left() {
    let mut sim = Sim::new(vec![named(1), node("demo", 2, 100)]);
    sim.resolve(&["127.0.1.1", "127.0.1.2"]).await;
    let [mut stream, request] = ["127.0.1.1", "127.0.1.2"].map(|ip| InFlight::new(sim.endpoint_at(ip), 0));
    stream.mark_as_stream();

    sim.apply(vec![put(with!(named(1), draining_weight = Some(named(1).weight)))]);
    assert_eq!(sim.router.streaming_nodes(10), []);
    drop(request);
    assert_eq!(sim.router.streaming_nodes(10), [named(1).id]);

    // Its connection is used again, for an ordinary request.
    stream.end();
    stream.begin();
    assert_eq!(sim.router.streaming_nodes(10), []);
}

#[tokio::test(start_paused = true)]
async fn a_new_address_revives_an_online_node_but_not_a_lost_one() {
    for (status, serves) in [(NodeStatus::Online, true), (NodeStatus::Offline, false)] {
        let sim = Sim { dead: vec![1], ..Sim::new(vec![with!(named(1), status = status)]) };
        sim.resolve(&["127.0.1.1"]).await;
        sim.refuse("127.0.1.1");
        sim.resolve(&["127.0.1.2"]).await;
        assert_eq!(!sim.ports().is_empty(), serves);
    }
}
