"""dig and HAProxy."""

import signal
from types import SimpleNamespace

from adapters import DNS_PORT, dig, versions
from launcher import PROXY_PORT, eventually, new_host

HAPROXY = """
defaults
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
resolvers kenger
    nameserver member {server}:{dns_port}
    accepted_payload_size 1232
    hold obsolete 1s
listen web
    bind {host}:{port}
    server-template node 4 _d-haproxy._tcp.service.kenger resolvers kenger resolve-opts allow-dup-ip init-addr none
"""


def node(host, port, version="v1"):
    return SimpleNamespace(host=host, port=port, version=version)


def short(server, name, kind, *options):
    return sorted(dig(server, name, kind, "+short", *options).splitlines())


def test_names_resolve_to_the_nodes_that_take_traffic(cluster):
    server = cluster.hosts[1]
    cluster.register("D.Names", node("127.0.0.2", 81), weight=90)
    cluster.register("D.Names", node("127.0.0.2", 82, "2.0"), weight=10)
    cluster.register("D.Names", node("127.0.0.3", 81), weight=0)
    cluster.register("D.Names", node("::1", 81, "v3"), weight=45)
    expected = [
        "1 32767 81 00000000000000000000000000000001.addr.kenger.",
        "1 65535 81 7f000002.addr.kenger.",
        "1 7281 82 7f000002.addr.kenger.",
    ]
    eventually(lambda: short(server, "_d.names._tcp.service.kenger", "SRV"), expected)

    for transport in ["+notcp", "+tcp"]:
        assert short(server, "d.NAMES.service.kenger", "A", transport) == ["127.0.0.2"]
    assert short(server, "d.names.service.dc1.consul", "AAAA") == ["::1"]
    assert short(server, "7f000002.addr.kenger", "A") == ["127.0.0.2"]
    assert short(server, "2.0.d.names.service.kenger", "SRV") == ["1 65535 82 7f000002.addr.kenger."]

    for name, kind, status in [
        ("2.0.d.names.service.kenger", "AAAA", "NOERROR"),
        ("v9.d.names.service.kenger", "A", "NXDOMAIN"),
        ("missing.service.kenger", "A", "NXDOMAIN"),
    ]:
        response = dig(server, name, kind)
        assert (f"status: {status}" in response, "ANSWER: 0" in response, "SOA" in response) == (True,) * 3, response
    assert "status: REFUSED" in dig(server, "example.test", "A")


def test_a_large_namespace_needs_tcp(cluster):
    for port in range(1, 41):
        cluster.register("d-large", node("127.0.0.2", port))

    eventually(lambda: len(short(cluster.hosts[0], "d-large.service.kenger", "SRV")), 40)
    assert " tc" in dig(cluster.hosts[0], "d-large.service.kenger", "SRV", "+ignore")


def test_haproxy_follows_a_split_by_srv(cluster, tmp_path):
    stable = cluster.service("v1")
    cluster.register("d-haproxy", stable)
    cluster.register("d-haproxy", cluster.service("v2", host=stable.host))
    cluster.ctl("split", "set", "d-haproxy", "v1=90", "v2=10")

    host = new_host()
    config = tmp_path / "haproxy.cfg"
    config.write_text(HAPROXY.format(server=cluster.hosts[2], dns_port=DNS_PORT, host=host, port=PROXY_PORT))
    haproxy = cluster.spawn("haproxy", "haproxy", "-db", "-f", config)
    url = f"http://{host}:{PROXY_PORT}/"

    def is_90_to_10():
        counts = versions(url)
        return counts["v1"] + counts["v2"] == 200 and 18 <= counts["v2"] <= 22

    eventually(is_90_to_10)
    cluster.ctl("node", "drain", "d-haproxy", stable.address)
    eventually(lambda: versions(url, 20), {"v2": 20})
    haproxy.kill()


def test_a_gateway_resolves_all_namespaces_without_the_registry(own_cluster):
    cluster = own_cluster
    host, gateway = cluster.gateway("another")
    cluster.register("d-outage", node("127.0.0.2", 81))

    def resolved(server):
        return short(server, "d-outage.service.kenger", "A")

    for server in [host, *cluster.hosts]:
        eventually(lambda server=server: resolved(server), ["127.0.0.2"])

    # The successor responds from the cache until its feed has caught up.
    eventually(lambda: b"d-outage" in (cluster.directory / f"{host}.cache").read_bytes())
    gateway.send_signal(signal.SIGHUP)
    log = cluster.directory / f"gateway-{host}.log"
    eventually(lambda: log.read_text().count("serving DNS"), 2)
    assert resolved(host) == ["127.0.0.2"]

    cluster.kill_member(0)
    cluster.kill_member(1)
    eventually(lambda: cluster.call("cluster/status")["leader_id"], None)
    assert resolved(cluster.hosts[2]) == ["127.0.0.2"]
    cluster.kill_member(2)
    assert resolved(host) == ["127.0.0.2"]

    gateway.terminate()
    gateway.wait(60)
    cluster.gateway("another", host)
    eventually(lambda: resolved(host), ["127.0.0.2"])
