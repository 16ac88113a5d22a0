"""Nodes of all protocols in one namespace, and the loss of the member that their clients use."""

import signal
import threading
import time
from contextlib import suppress

import consul
import pytest
import requests
from adapters import dig, versions
from consul import Check
from launcher import ADMIN_PORT, ADMIN_TOKEN, API_PORT, PROXY_PORT, eventually
from nacos_clients import grpc_client, http_client
from v2.nacos import GetServiceParam, RegisterInstanceParam

# Longer than the longest lease: that of a gRPC client, which may have been renewed just before the fault.
OBSERVED_SECONDS = 70


class Fleet:
    """Registers one node through each protocol. Clients with a list of servers begin with `first`."""

    def __init__(self, cluster, first, directory):
        names = ["api", "nacos-http", "nacos-grpc", "nacos-persistent", "consul-ttl", "consul-http"]
        self.services = {name: cluster.service(name) for name in names}
        api, http, grpc, persistent, ttl, checked = self.services.values()
        self.gateway, _ = cluster.gateway("web")
        servers = cluster.apis[first:] + cluster.apis[:first]

        cluster.register("web", api)
        self.nacos_http = http_client(servers, ADMIN_TOKEN, directory)
        self.nacos_http.add_naming_instance("web", http.host, http.port)
        self.nacos_http.add_naming_instance("web", persistent.host, persistent.port, ephemeral=False)
        self.nacos_http.set_options(default_timeout=3)

        # This client picks a server at random.
        for attempt in range(100):
            context = grpc_client(servers, ADMIN_TOKEN, directory / f"grpc-{attempt}")
            self.nacos_grpc = context.__enter__()
            if self.nacos_grpc.server() == cluster.hosts[first]:
                break
            context.__exit__(None, None, None)
        assert self.nacos_grpc.server() == cluster.hosts[first]
        cluster.push(context)
        self.nacos_grpc.register_instance(RegisterInstanceParam(service_name="web", ip=grpc.host, port=grpc.port))

        # A Consul client has one address, so it uses the gateway.
        self.consul = consul.Consul(self.gateway, ADMIN_PORT, token=ADMIN_TOKEN)
        register = self.consul.agent.service.register
        register("web", "ttl", ttl.host, ttl.port, check=Check.ttl("20s"))
        register("web", "http", checked.host, checked.port, check=Check.http(f"http://{checked.address}/health", "1s"))

        stop = threading.Event()
        cluster.callback(stop.set)
        for beat in [
            lambda: self.nacos_http.send_heartbeat("web", http.host, http.port),
            lambda: self.consul.agent.check.ttl_pass("service:ttl"),
        ]:
            threading.Thread(target=repeat, args=(beat, stop), daemon=True).start()
        eventually(lambda: set(versions(f"http://{self.gateway}:{PROXY_PORT}/", 30)), set(names))

        # DNS and stale reads use a member's own state. A linearizable read brings that up to date.
        for address in cluster.apis:
            url = f"http://{address}/api/upstream/node/list"
            eventually(lambda url=url: requests.get(url, headers={"X-API-Token": ADMIN_TOKEN}, timeout=30).ok)


def repeat(beat, stop):
    while not stop.wait(2):
        with suppress(Exception):
            beat()


def test_every_node_is_visible_through_every_protocol(own_cluster, tmp_path):
    cluster = own_cluster
    fleet = Fleet(cluster, 0, tmp_path)
    ports = sorted(service.port for service in fleet.services.values())

    def view(path):
        headers = {"X-API-Token": ADMIN_TOKEN}
        return requests.get(f"http://{fleet.gateway}:{ADMIN_PORT}/compat/{path}", headers=headers, timeout=30).json()

    def srv(server):
        return [line.split()[2] for line in dig(server, "web.service.kenger", "SRV", "+short").splitlines()]

    direct = consul.Consul(cluster.hosts[1], API_PORT, token=ADMIN_TOKEN)
    seen = {
        "api": [node["port"] for node in cluster.nodes("web").values()],
        "nacos 1": [host["port"] for host in fleet.nacos_http.list_naming_instance("web", healthy_only=True)["hosts"]],
        "nacos 3": [host.port for host in fleet.nacos_grpc.get_service(GetServiceParam(service_name="web")).hosts],
        "consul": [entry["Service"]["Port"] for entry in direct.health.service("web", passing=True)[1]],
        "member's DNS": srv(cluster.hosts[2]),
        "gateway's DNS": srv(fleet.gateway),
        "prometheus": [group["targets"][0].split(":")[1] for group in view("prometheus/sd")],
        "traefik": [
            it["url"].split(":")[2] for it in view("traefik")["http"]["services"]["web"]["loadBalancer"]["servers"]
        ],
    }
    assert {name: sorted(map(int, found)) for name, found in seen.items()} == dict.fromkeys(seen, ports)

    # The gateway's own timeout for a member is five seconds.
    index, _ = fleet.consul.health.service("quiet")
    assert fleet.consul.health.service("quiet", index=index, wait="7s") == (index, [])


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP], ids=lambda fault: fault.name)
def test_the_loss_of_the_leader_that_all_clients_use_takes_no_node_offline(own_cluster, tmp_path, fault):
    cluster = own_cluster
    leader = cluster.leader()
    fleet = Fleet(cluster, leader, tmp_path)
    before = {address: node["id"] for address, node in cluster.nodes("web").items()}

    cluster.members.pop(leader).send_signal(fault)
    deadline = time.monotonic() + OBSERVED_SECONDS
    while time.monotonic() < deadline:
        nodes = cluster.call("upstream/node/list?ns=web&consistency=stale")
        serving = {f"{it['host']}:{it['port']}": it["id"] for it in nodes if it["status"] == "online" and it["weight"]}
        assert serving == before
        time.sleep(0.25)

    # The new leader runs the checks.
    checked = fleet.services["consul-http"]
    checked.health = 500
    eventually(lambda: cluster.nodes("web")[checked.address].get("not_serving"))
