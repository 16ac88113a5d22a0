"""A namespace whose nodes can fail their checks, and all the ways to look it up."""

import requests
from adapters import dig
from consul_wire import Client
from launcher import ADMIN_TOKEN, TIMEOUT_SECONDS, eventually

AUTHORIZATION = {"X-API-Token": ADMIN_TOKEN}


class Payments:
    """Has two nodes of v1 and one of v2, which gets 1%."""

    def __init__(self, cluster, *policy):
        from kengerkit import KengerClient

        self.cluster = cluster
        self.sick, self.well, self.canary = self.services = [cluster.service(it) for it in ["v1", "v1", "v2"]]
        for service in self.services:
            cluster.register("pay", service)
        cluster.ctl("ns", "update", "pay", "--health-path", "/health")
        cluster.ctl("split", "set", "pay", "v1=99", "v2=1")
        if policy:
            cluster.ctl("policy", "set", "pay", *policy)
        self.view = cluster.enter_context(KengerClient(cluster.urls, ADMIN_TOKEN, cache_dir="off").discover("pay"))

    def start_gateway(self, *flags):
        """Returns its host and process, once each node has responded to it."""
        known = [len(service.checks) for service in self.services]
        gateway = self.cluster.gateway("pay", flags=flags)
        eventually(lambda: all(len(it.checks) > count for it, count in zip(self.services, known, strict=True)))
        return gateway

    def marked(self):
        return {address for address, node in self.cluster.nodes("pay").items() if node.get("unhealthy")}

    def get(self, path):
        url = f"http://{self.cluster.api}{path}"
        return requests.get(url, headers=AUTHORIZATION, timeout=TIMEOUT_SECONDS).json()

    def lookups(self, gateway):
        """Returns the ports that each kind of client would use."""
        envoy = requests.post(
            f"http://{self.cluster.api}/v3/discovery:endpoints",
            json={"resource_names": ["pay"]},
            headers=AUTHORIZATION,
            timeout=TIMEOUT_SECONDS,
        ).json()["resources"][0]["endpoints"][0]["lb_endpoints"]
        nacos = self.get("/nacos/v1/ns/instance/list?serviceName=pay")["hosts"]
        return {
            "pick": {self.view.pick().port for _ in range(3000)},
            "member's DNS": self._resolved(self.cluster.api.partition(":")[0]),
            "gateway's DNS": self._resolved(gateway),
            "consul": set(Client(self.cluster.api).ports("pay", passing=1)),
            "nacos": {it["port"] for it in nacos if it["healthy"] and it["enabled"]},
            "traefik": set(self.traefik_weights()),
            "envoy": {it["endpoint"]["address"]["socket_address"]["port_value"] for it in envoy},
        }

    def traefik_weights(self):
        servers = self.get("/compat/traefik")["http"]["services"]["pay"]["loadBalancer"]["servers"]
        return {int(server["url"].split(":")[2]): server["weight"] for server in servers}

    def expect(self, gateway, *services):
        expected = {service.port for service in services}
        eventually(lambda: {name: it for name, it in self.lookups(gateway).items() if it != expected}, {})

    @staticmethod
    def _resolved(server):
        return {int(line.split()[2]) for line in dig(server, "pay.service.kenger", "SRV", "+short").splitlines()}
