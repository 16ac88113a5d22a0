"""Each kind of lookup avoids a node that fails the checks of the gateways."""

import pytest
from adapters import AdapterCluster
from consul_wire import Client
from launcher import ROOT, eventually, fetch
from sick_nodes import Payments


@pytest.fixture
def pay(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "sdk/python/src")
    with AdapterCluster(tmp_path, size=1) as cluster:
        yield Payments(cluster, "--health-interval", "200ms")


def test_lookups_avoid_a_sick_node_within_its_version(pay):
    cluster = pay.cluster
    gateway, _ = pay.start_gateway()
    synced, history = cluster.call("upstream/sync"), cluster.ctl("history", "-o", "json")

    pay.sick.health = 503
    pay.canary.health = 503
    pay.expect(gateway, pay.well, pay.canary)
    weights = pay.traefik_weights()
    assert weights[pay.well.port] == 99 * weights[pay.canary.port]

    listed = cluster.ctl("node", "list", "pay").splitlines()
    assert [pay.sick.address in line for line in listed if "unhealthy" in line] == [True]
    assert cluster.nodes("pay")[pay.sick.address]["status"] == "online"
    critical = Client(cluster.api).get("health/state/critical").json
    assert [(check["Node"], check["Name"]) for check in critical] == [(pay.sick.host, "Health checks of gateways")]
    assert len(pay.get("/compat/prometheus/sd")) == len(Client(cluster.api).ports("pay")) == 3
    assert (cluster.call("upstream/sync"), cluster.ctl("history", "-o", "json")) == (synced, history)

    pay.well.health = 503
    pay.expect(gateway, *pay.services)
    pay.well.health = 200
    pay.expect(gateway, pay.well, pay.canary)

    cluster.ctl("policy", "set", "pay", "--health-gateways-only")
    eventually(pay.marked, set())


def test_a_client_that_selects_some_nodes_keeps_the_last_of_them(pay):
    cluster = pay.cluster
    consul = Client(cluster.api)
    for service, name in [(pay.sick, "primary"), (pay.well, "replica")]:
        fields = {"Address": service.host, "Tags": [name], "Meta": {"role": name}}
        consul.register("db", service.port, **fields)
        query = f"serviceName=queue&ip={service.host}&port={service.port}&clusterName={name}&ephemeral=false"
        fetch(cluster.api, f"/nacos/v1/ns/instance?{query}", method="POST")
    for ns in ["db", "queue"]:
        cluster.ctl("ns", "update", ns, "--health-path", "/health")
        cluster.gateway(ns)
    pay.sick.health = 503
    eventually(lambda: [cluster.nodes(ns)[pay.sick.address].get("unhealthy") for ns in ["db", "queue"]], [True] * 2)

    assert consul.ports("db", passing=1) == [pay.well.port]
    for selection in [{"tag": "primary"}, {"filter": 'Service.Meta.role == "primary"'}]:
        assert consul.ports("db", passing=1, **selection) == [pay.sick.port]
    listed = pay.get("/nacos/v1/ns/instance/list?serviceName=queue&clusters=primary&healthyOnly=true")["hosts"]
    assert [instance["port"] for instance in listed] == [pay.sick.port]


def test_a_node_that_is_kept_for_a_selection_keeps_the_share_of_its_version(pay):
    cluster = pay.cluster
    consul = Client(cluster.api)
    for service, tag in [(pay.sick, "eu"), (pay.well, "us"), (pay.canary, "eu")]:
        consul.register("db", service.port, Address=service.host, Tags=[tag], Meta={"version": service.version})
    cluster.ctl("ns", "update", "db", "--health-path", "/health")
    cluster.ctl("split", "set", "db", "v1=99", "v2=1")
    cluster.gateway("db")

    def weights():
        return [entry["Service"]["Weights"] for entry in consul.get("health/service/db", passing=1, tag="eu").json]

    before = weights()
    pay.sick.health = 503
    eventually(lambda: cluster.nodes("db")[pay.sick.address].get("unhealthy"))
    assert weights() == before
