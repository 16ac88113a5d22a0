"""Allow lists behind a container's bridge, and behind proxies that are trusted or should be."""

import http.client
import os
import socket
import sys
from contextlib import closing, contextmanager

import pytest
from launcher import ADMIN_PORT, ADMIN_TOKEN, PROXY_PORT, TIMEOUT_SECONDS, Cluster, eventually, fetch, new_host

BRIDGE = "127.1.0.1"
TUNNEL = "127.1.0.7"
PRIVATE = "127.1.0.0/16"
OFFICE = "192.0.2.1"
STRANGER = "203.0.113.9"
HTTPS_PORT = PROXY_PORT + 2
#: The gateway takes the next hop of a route for its bridge.
ROUTES = f"Iface\tDestination\tGateway\neth0\t00000000\t{int.from_bytes(socket.inet_aton(BRIDGE), sys.byteorder):08X}\n"
WITH_ROUTES = 'mount --bind "$0" /proc/$$/net; exec "$@"'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    if os.geteuid() != 0:
        pytest.skip("needs root for a mount namespace")
    with Cluster(tmp_path_factory.mktemp("proxies"), size=1) as cluster:
        flags = [f"--listen={new_host()}:8000", f"--registry={cluster.urls[0]}", f"--token={ADMIN_TOKEN}"]
        cluster.spawn("demo", cluster.kenger, "demo-service", "--version=v1", *flags)
        eventually(lambda: cluster.call("upstream/node/list"))
        for host, *flags in [
            ["office.test", "--allow-from", f"{OFFICE},{BRIDGE}"],
            ["closed.test", "--maintenance", "--maintenance-allow-from", f"{OFFICE},{BRIDGE}"],
            ["private.test", "--allow-from", PRIVATE],
        ]:
            cluster.ctl("route", "set", host, "demo", "--allow-http", "--yes", *flags)
        cluster.ctl("route", "set", "secure.test", "demo", "--yes")

        (cluster.directory / "net").mkdir()
        (cluster.directory / "net/route").write_text(ROUTES)
        yield cluster


class Gateway:
    def __init__(self, cluster):
        self.cluster = cluster
        self.host = new_host()
        self.name = f"gateway-{self.host}"

    def visit(self, site, source, headers=None, preamble=""):
        connection = http.client.HTTPConnection(self.host, PROXY_PORT, TIMEOUT_SECONDS, (source, 0))
        with closing(connection):
            connection.send(preamble.encode())
            connection.request("GET", "/", headers={"Host": site, **(headers or {})})
            return connection.getresponse().status

    def problem(self, code):
        """Returns the gateway's problem as text, or None."""
        problems = self.cluster.call("cluster/problems")["problems"]
        return next((str(it) for it in problems if self.name in str(it) and f"'{code}'" in str(it)), None)

    def await_report(self):
        self.cluster.ctl("route", "set", f"{new_host()}.test", "demo", "--allow-http", "--wait")


@contextmanager
def gateway_behind_bridge(cluster, *flags):
    gateway = Gateway(cluster)
    admin = f"{gateway.host}:{ADMIN_PORT}"
    flags += (f"--registry={cluster.urls[0]}", f"--token={ADMIN_TOKEN}", f"--name={gateway.name}", f"--admin={admin}")
    flags += (f"--http={gateway.host}:{PROXY_PORT}", "--behind-bridge", "--cache-file=off", "--workers=1")
    wrapper = ["unshare", "--mount", "sh", "-ec", WITH_ROUTES, cluster.directory / "net"]
    process = cluster.spawn(gateway.name, *wrapper, cluster.kenger, "gateway", *flags)
    try:
        eventually(lambda: fetch(admin, "/readyz"))
        yield gateway
    finally:
        process.terminate()
        process.wait()


@pytest.mark.parametrize(
    "flags",
    [[f"--trusted-proxies={PRIVATE}"], [f"--trusted-proxies={BRIDGE}"], ["--forwarded=keep"]],
    ids=["its network", "its address", "everybody"],
)
def test_the_client_that_a_trusted_bridge_names_must_pass_too(cluster, flags):
    with gateway_behind_bridge(cluster, *flags) as gateway:
        for site, rejected in [("office.test", 403), ("closed.test", 503)]:
            chains = [STRANGER, f"{OFFICE}, {STRANGER}", OFFICE]
            statuses = [gateway.visit(site, BRIDGE, {"X-Forwarded-For": chain}) for chain in chains]
            assert statuses == [rejected, rejected, 200]
            assert gateway.visit(site, BRIDGE) == 200, "a client on the machine"

        gateway.await_report()
        assert not gateway.problem("client_address_hidden")
        assert not gateway.problem("proxy_untrusted")


def test_the_client_of_a_proxy_header_from_the_bridge_must_pass_too(cluster):
    with gateway_behind_bridge(cluster, f"--trusted-proxies={PRIVATE}", f"--proxy-protocol={PROXY_PORT}") as gateway:
        for client, status in [(STRANGER, 403), (OFFICE, 200)]:
            assert gateway.visit("office.test", BRIDGE, preamble=f"PROXY TCP4 {client} {OFFICE} 1 80\r\n") == status


@pytest.mark.parametrize(
    ("site", "proxy", "headers", "trusted"),
    [
        ("private.test", TUNNEL, {"X-Forwarded-For": STRANGER}, None),
        ("private.test", TUNNEL, {"X-Real-IP": STRANGER}, None),
        ("private.test", TUNNEL, {"Forwarded": f'for="{STRANGER}:4711"'}, None),
        ("private.test", TUNNEL, {"X-Forwarded-For": f"{STRANGER}, {TUNNEL}"}, "127.2.0.1"),
        ("private.test", TUNNEL, {"X-Forwarded-For": f"{STRANGER}, 127.1.0.8"}, None),
        ("office.test", BRIDGE, {"X-Forwarded-For": STRANGER}, None),
    ],
)
def test_a_stranger_behind_an_untrusted_proxy_is_rejected_and_a_problem(cluster, site, proxy, headers, trusted):
    with gateway_behind_bridge(cluster, *([f"--trusted-proxies={trusted}"] if trusted else [])) as gateway:
        assert gateway.visit(site, trusted or proxy, headers) == 403
        gateway.await_report()
        problem = gateway.problem("proxy_untrusted") or ""
        assert f"add {proxy} to `trusted_proxies`" in problem
        assert "pass every allow list" in problem
        assert ("may have forged" in problem) == (proxy == BRIDGE)


def test_local_clients_pass_also_through_an_untrusted_proxy(cluster):
    with gateway_behind_bridge(cluster) as gateway:
        for chain in [None, "127.1.2.3", "127.1.2.3, 127.1.0.8", "unknown"]:
            assert gateway.visit("private.test", TUNNEL, chain and {"X-Forwarded-For": chain}) == 200
        gateway.await_report()
        assert not gateway.problem("proxy_untrusted")


@pytest.mark.parametrize(
    ("site", "headers"), [("inside.test", {"X-Forwarded-For": OFFICE}), ("secure.test", {"X-Forwarded-Proto": "https"})]
)
def test_a_visitor_behind_the_bridge_cannot_make_the_status_advise_trusting_it_blindly(cluster, site, headers):
    cluster.ctl("route", "set", "inside.test", "demo", "--allow-http", f"--allow-from={OFFICE}")
    with gateway_behind_bridge(cluster, f"--https={new_host()}:{HTTPS_PORT}") as gateway:
        assert gateway.visit(site, BRIDGE, headers) != 200
        problem = eventually(lambda: gateway.problem("proxy_untrusted"))
        assert problem.index("pass every allow list") < problem.index(f"only then add {BRIDGE}")


@pytest.mark.parametrize("is_trusted", [False, True])
def test_a_proxy_that_is_redirected_for_ever_is_a_problem_until_it_is_trusted(cluster, is_trusted):
    flags = [f"--https={new_host()}:{HTTPS_PORT}", f"--trusted-proxies={TUNNEL if is_trusted else OFFICE}"]
    with gateway_behind_bridge(cluster, *flags) as gateway:
        headers = {"X-Forwarded-For": STRANGER, "X-Forwarded-Proto": "https"}
        assert gateway.visit("secure.test", TUNNEL, headers) == (200 if is_trusted else 308)
        gateway.await_report()
        assert bool(gateway.problem("proxy_untrusted")) != is_trusted


def test_harmless_headers_and_those_of_strangers_raise_no_problem(cluster):
    flags = [f"--https={new_host()}:{HTTPS_PORT}", "--trusted-proxies=127.2.0.1", f"--proxy-protocol={PROXY_PORT}"]
    with gateway_behind_bridge(cluster, *flags) as gateway:
        for site, client, headers, status in [
            ("private.test", TUNNEL, {}, 200),
            ("private.test", TUNNEL, {"X-Forwarded-For": "127.1.0.8"}, 200),
            ("secure.test", TUNNEL, {"X-Forwarded-For": STRANGER, "X-Forwarded-Proto": "http"}, 308),
            ("secure.test", STRANGER, {"X-Forwarded-Proto": "https"}, 308),
            ("office.test", STRANGER, {"X-Forwarded-For": OFFICE}, 403),
        ]:
            assert gateway.visit(site, "127.2.0.1", headers, f"PROXY TCP4 {client} {OFFICE} 1 80\r\n") == status

        gateway.await_report()
        assert not gateway.problem("proxy_untrusted")


def test_a_rejected_bridge_names_each_cause_and_its_cure(cluster):
    with gateway_behind_bridge(cluster) as gateway:
        assert gateway.visit("private.test", BRIDGE) == 403
        problem = eventually(lambda: gateway.problem("client_address_hidden"))
        for advice in ["docker-compose.ipv6.yml", "tailscale set --snat-subnet-routes=false", f"exactly {BRIDGE}"]:
            assert advice in problem
        assert "lets strangers pass" in problem
