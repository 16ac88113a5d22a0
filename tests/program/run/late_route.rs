//! `kenger run` starts before its machine has the final route to the registry, as before a VPN is up.

use std::process::Command;

use kenger_harness::{Namespaces, within_namespaces};
use serde_json::Value;

use super::Running;
use crate::join::Place;
use crate::support::{TOKEN, eventually, kenger};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/run/readiness.py");
/// The namespace in which the program runs. The test and the registry are outside of it.
const MACHINE: u64 = 1;
const REGISTRY: &str = "192.0.2.254";
const VPN: &str = "192.0.2.1";
/// The registry cannot be reached from this address of the machine.
const PUBLIC: &str = "198.51.100.7";
/// It can from this one.
const SECOND: &str = "192.0.2.100";

struct Lab {
    namespaces: Namespaces,
    registry: Place,
}

impl Lab {
    fn new(namespaces: Namespaces) -> Self {
        let address = |port| format!("{REGISTRY}:{port}").parse().unwrap();
        let lab =
            Self { namespaces, registry: Place { api: address(5000), peer: address(5001), ..Place::new() } };
        lab.ip("link add public type veth peer name nowhere");
        lab.ip("link set public up");
        lab.ip("link set nowhere up");
        lab.ip(&format!("address add {PUBLIC}/24 dev public"));
        lab.ip(&format!("address add {SECOND}/24 dev eth0"));
        lab
    }

    fn ip(&self, arguments: &str) {
        let mut command = Command::new("ip");
        self.namespaces.apply_to(MACHINE, command.args(arguments.split(' ')));
        assert!(command.status().unwrap().success(), "{arguments}");
    }

    fn route_from(&self, source: &str) {
        let device = if source == PUBLIC { "public" } else { "eth0" };
        self.ip(&format!("route replace {REGISTRY} dev {device} src {source}"));
    }

    fn start_registry(&self, token: &str) -> Running {
        let mut command = self.registry.command("serve");
        command.env("KENGER_TOKEN", token);
        let registry = Running::start(command);
        registry.line("the cluster has a leader");
        registry
    }

    fn run(&self, flags: &str) -> Running {
        let mut command = kenger();
        command
            .args(["run", "--ns=demo", "--port=8000", "--heartbeat-interval=1s"])
            .args(flags.split_whitespace());
        command.args(["--", "python3", SERVER, "0.0.0.0", "8000"]);
        command.env("KENGER_ENDPOINTS", self.registry.api.to_string()).env("KENGER_TOKEN", TOKEN);
        self.namespaces.apply_to(MACHINE, &mut command);
        Running::start(command)
    }

    fn nodes(&self) -> Vec<Value> {
        serde_json::from_value(self.registry.ctl("node list demo").unwrap_or_default()).unwrap_or_default()
    }

    async fn until_hosts_are(&self, hosts: &[&str]) {
        let are_listed = async || self.nodes().iter().map(|node| &node["host"]).eq(hosts);
        eventually(&format!("the registry has {hosts:?}"), are_listed).await;
    }
}

fn in_lab(name: &str, test: impl AsyncFnOnce(Lab) + Send + 'static) {
    within_namespaces(name, 1, async move |namespaces| test(Lab::new(namespaces)).await);
}

async fn assert_first_node_has_host(lab: Lab, flags: &str, host: &str) {
    let _registry = lab.start_registry(TOKEN);
    lab.route_from(PUBLIC);
    let running = lab.run(flags);
    running.line("WARN");

    lab.route_from(VPN);
    let registered = running.line("registered node=");
    assert!(registered.contains(&format!("{host}:8000")), "{registered}");
    lab.until_hosts_are(&[host]).await;
    assert_eq!(lab.nodes()[0]["id"], 1, "no other node was registered before");
}

#[test]
fn the_public_address_is_never_registered() {
    in_lab("a late VPN", async |lab| assert_first_node_has_host(lab, "", VPN).await);
}

#[test]
fn nor_is_it_if_the_program_is_checked_without_the_registry() {
    in_lab("a late VPN and a path", async |lab| {
        assert_first_node_has_host(lab, "--health-path=/", VPN).await;
    });
}

#[test]
fn a_given_host_stays() {
    let flags = format!("--health-path=/ --host={PUBLIC}");
    in_lab("a late VPN and a host", async move |lab| assert_first_node_has_host(lab, &flags, PUBLIC).await);
}

#[test]
fn the_address_follows_the_route_while_the_registration_is_rejected() {
    in_lab("a late VPN and a wrong token", async |lab| {
        let rejecting = lab.start_registry("another-token-of-the-registry");
        lab.route_from(SECOND);
        let running = lab.run("");
        running.line("set the registry's token");

        drop(rejecting);
        lab.route_from(VPN);
        let _registry = lab.start_registry(TOKEN);
        lab.until_hosts_are(&[VPN]).await;
    });
}

#[test]
fn a_registered_address_stays_when_the_route_changes() {
    in_lab("a VPN after the registration", async |lab| {
        let _registry = lab.start_registry(TOKEN);
        lab.route_from(SECOND);
        let running = lab.run("");
        running.line("registered node=");

        lab.route_from(VPN);
        // Each round takes a heartbeat, so together they outlast a look at the routes.
        for _ in 0..3 {
            lab.registry.ctl(&format!("node delete --yes demo {SECOND}:8000")).unwrap();
            running.line("registering it again");
            lab.until_hosts_are(&[SECOND]).await;
        }
    });
}
