"""Which clients count as direct callers, whose unseen calls keep checks from finishing a rollout."""

import contextlib
import itertools
import json
import subprocess

import pytest
import requests
from adapters import AdapterCluster, dig
from launcher import ADMIN_TOKEN, API_PORT, PROXY_PORT, ROOT, TIMEOUT_SECONDS, eventually, new_host
from nacos_wire import Connection

QUICK = ["--check", "/", "--step-time", "3s", "--bake-time", "1s"]
CALLERS = [
    "pick",
    "silent-sdk",
    "session-of-reader",
    "dns",
    "gateway-dns",
    "consul",
    "nacos",
    "nacos-grpc",
    "envoy",
    "silent-session",
]
OBSERVERS = [
    "nobody",
    "listing",
    "watch",
    "dashboard",
    "prometheus",
    "consul-sd",
    "vmagent",
    "old-vmagent",
    "version-dns",
]


class Clients(contextlib.ExitStack):
    """Each method is a client of one namespace. They use a follower where they can choose."""

    def __init__(self, cluster, gateway):
        super().__init__()
        self.cluster = cluster
        self.gateway = gateway
        self.host = cluster.hosts[cluster.leader() - 1]

    def get(self, path, **headers):
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}"} | {
            name.replace("_", "-"): it for name, it in headers.items()
        }
        url = f"http://{self.host}:{API_PORT}{path}"
        self.enter_context(requests.get(url, headers=headers, stream=True, timeout=TIMEOUT_SECONDS)).raise_for_status()

    def view(self, ns, token=ADMIN_TOKEN):
        from kengerkit import KengerClient

        return self.enter_context(KengerClient(f"{self.host}:{API_PORT}", token, cache_dir="off").discover(ns))

    def start(self, ns):
        {
            "pick": lambda: self.view(ns).pick(),
            "silent-sdk": lambda: self.get(f"/api/upstream/watch?ns={ns}", X_Kenger_Keepalive_Ms="1000"),
            "session-of-reader": lambda: self.view(ns, self.cluster.token("reader", "read")).session(),
            "silent-session": lambda: self.view(ns).session(),
            "dns": lambda: dig(self.host, f"{ns}.service.kenger", "SRV"),
            "gateway-dns": lambda: dig(self.gateway, f"{ns}.service.kenger", "A"),
            "consul": lambda: self.get(f"/v1/health/service/{ns}?passing=1&wait=120000ms"),
            "nacos": lambda: self.get(f"/nacos/v1/ns/instance/list?serviceName={ns}"),
            "nacos-grpc": lambda: self.enter_context(Connection(self.host)).subscribe(ns),
            "envoy": lambda: requests.post(
                f"http://{self.host}:{API_PORT}/v3/discovery:endpoints",
                json={"resource_names": [ns]},
                headers={"X-API-Token": ADMIN_TOKEN},
            ).raise_for_status(),
            "nobody": lambda: None,
            "listing": lambda: self.view(ns).nodes,
            "watch": lambda: self.get(f"/api/upstream/watch?ns={ns}"),
            "dashboard": lambda: self.get(f"/ui/ns/{ns}", Accept="text/event-stream"),
            "prometheus": lambda: self.get(f"/compat/prometheus/sd?ns={ns}"),
            "consul-sd": lambda: self.get(f"/v1/health/service/{ns}?stale=&wait=120000ms"),
            "vmagent": lambda: self.get(f"/v1/health/service/{ns}?stale&index=0&wait=525s"),
            "old-vmagent": lambda: self.get(f"/v1/health/service/{ns}?stale", User_Agent="vm_promscrape/discovery"),
            "version-dns": lambda: dig(self.host, f"v1.{ns}.service.kenger", "A"),
        }[ns]()


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "sdk/python/src")
    with AdapterCluster(tmp_path) as cluster:
        yield cluster


def rollouts(cluster):
    return {listed["ns"]: listed["rollouts"][0] for listed in cluster.call("upstream/rollout/list")}


def serve(cluster, names):
    """Gives each namespace a node of v1 and one of v2, and a port of one gateway. Returns the gateway's host."""
    for ns in names:
        cluster.register(ns, cluster.service("v1"))
        cluster.ctl("split", "set", ns, "v1")
        cluster.register(ns, cluster.service("v2"))

    host = new_host()
    ports = [f"--listen={host}:{port}={ns}" for port, ns in zip(itertools.count(PROXY_PORT + 10), names[1:])]
    return cluster.gateway(names[0], host, ports)[0]


def test_only_direct_callers_block_a_rollout_that_has_only_checks(own):
    names = CALLERS + OBSERVERS
    with Clients(own, serve(own, names)) as clients:
        for ns in names:
            clients.start(ns)
        for ns in names:
            # The last step needs fewer checks with this policy.
            own.ctl("policy", "set", ns, "--auto-rollout", "--steps", "5,100", *QUICK)
            own.ctl("rollout", "start", ns, "--to", "v2")

        def states():
            found = rollouts(own)
            return {ns: (found[ns]["state"], found[ns]["step"]) for ns in names}

        expected = dict.fromkeys(CALLERS, ("blocked", 1)) | dict.fromkeys(OBSERVERS, ("done", 2))
        eventually(states, expected)
        reason = rollouts(own)["dns"]["reason"]
        assert all(remedy in reason for remedy in ["session()", "--query", "promote", "--quiet-ok"])

        # The member that has served the lookups is lost, and then the leader.
        for index in [own.hosts.index(clients.host), own.leader()]:
            own.kill_member(index)
            own.start()
        own.ctl("rollout", "start", "consul", "--to", "v2", "--replace", "--quiet-ok")
        eventually(lambda: rollouts(own)["consul"]["state"], "done")
        assert [rollouts(own)[ns]["state"] for ns in ["dns", "nacos"]] == ["blocked"] * 2


def test_callers_decide_whether_a_rollout_starts_and_its_steps(own):
    def steps(ns, *flags):
        started = own.ctl("rollout", "start", ns, "--to", "v2", "--replace", "--again", *flags, "-o", "json")
        return json.loads(started)["steps"]

    with Clients(own, serve(own, ["quiet", "dns"])) as clients:
        clients.start("dns")
        assert (steps("quiet"), steps("dns")) == ([25, 50, 100], [1, 5, 25, 50, 100])

        own.register("direct", own.service("v1"))
        clients.view("direct").session()
        own.ctl("policy", "set", "direct", "--auto-rollout")
        own.register("direct", own.service("v2"))
        eventually(lambda: rollouts(own).get("direct", {}).get("steps"), [1, 5, 25, 50, 100])
        with pytest.raises(subprocess.CalledProcessError, match="status 73"):
            steps("direct", "--check", "/")
