"""py-consul, and requests as other clients send them."""

import http.client
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import consul
import pytest
import requests
from consul import Check
from launcher import ADMIN_PORT, ADMIN_TOKEN, API_PORT, eventually, new_host


@pytest.fixture
def client(cluster):
    return consul.Consul(cluster.hosts[0], API_PORT, token=ADMIN_TOKEN)


def passing(client, name, **options):
    return [entry["Service"]["ID"] for entry in client.health.service(name, passing=True, **options)[1]]


def put(cluster, path, body=None, source="127.0.0.1", token=ADMIN_TOKEN):
    """Sends a request from the machine `source`."""
    connection = http.client.HTTPConnection(cluster.hosts[1], API_PORT, 60, (source, 0))
    connection.request("PUT", f"/v1/agent/{path}?token={token}", json.dumps(body) if body else None)
    response = connection.getresponse()
    return response.status, response.read().decode()


def test_a_service_with_a_ttl_check_reports_its_own_status(cluster, client):
    service = client.agent.service
    options = {"tags": ["blue"], "meta": {"version": "v1"}, "weights": {"Passing": 3}, "check": Check.ttl("60s")}
    assert service.register("c-ttl", "c-ttl/a b", "127.0.0.2", 81, **options)

    entry = client.health.service("c-ttl")[1][0]["Service"]
    assert (entry["Tags"], entry["Meta"], entry["Weights"]["Passing"]) == (["blue"], {"version": "v1"}, 3)
    assert client.catalog.services()[1]["c-ttl"] == ["blue"]
    assert client.catalog.service("C-TTL")[1][0]["ServicePort"] == 81
    assert client.agent.services()["c-ttl/a b"]["Port"] == 81

    # As in Consul, a new TTL check is critical.
    check = client.agent.check
    assert passing(client, "c-ttl") == []
    assert check.ttl_pass("service:c-ttl/a b")
    assert (passing(client, "c-ttl", tag="blue"), passing(client, "c-ttl", tag="green")) == (["c-ttl/a b"], [])

    def state():
        return passing(client, "c-ttl"), cluster.nodes("c-ttl")["127.0.0.2:81"]["weight"]

    assert check.ttl_fail("service:c-ttl/a b")
    assert state() == ([], 0)
    assert check.ttl_warn("service:c-ttl/a b")
    assert state() == ([], 300)
    assert service.maintenance("c-ttl/a b", "true")
    assert check.ttl_pass("service:c-ttl/a b")
    assert state() == ([], 0)
    assert service.maintenance("c-ttl/a b", "false")
    assert state() == (["c-ttl/a b"], 300)

    assert service.deregister("c-ttl/a b")
    assert cluster.nodes("c-ttl") == {}
    assert not check.ttl_pass("service:c-ttl/a b")


def test_a_pass_brings_an_expired_service_back(cluster, client):
    client.agent.service.register("c-late", "c-late-1", new_host(), 81, tags=["a"], check=Check.ttl("3s"))
    eventually(lambda: passing(client, "c-late"), [])
    eventually(lambda: cluster.nodes("c-late"), {})

    assert client.agent.check.ttl_pass("service:c-late-1")
    assert client.health.service("c-late")[1][0]["Service"]["Tags"] == ["a"]


def test_the_leader_runs_http_and_tcp_checks(cluster, client):
    web = cluster.service("v1")
    http_check = Check.http(f"http://localhost:{web.port}/health?deep=1", "1s", header={"X-Check": ["yes"]})
    client.agent.service.register("c-probe", "http", web.host, web.port, check=http_check)
    client.agent.service.register("c-probe", "tcp", web.host, 1, check=Check.tcp(web.host, web.port, "1s"))
    client.agent.service.register("c-probe", "none", web.host, 2)
    client.agent.service.register("c-probe", "closed", web.host, 3, check=Check.tcp(web.host, 3, "1s"))

    eventually(lambda: passing(client, "c-probe"), ["tcp", "none", "http"])
    path, headers = web.checks[0]
    assert (path, headers["X-Check"], headers["Host"]) == ("/health?deep=1", "yes", web.address)

    # Registering again does not fail the check.
    client.agent.service.register("c-probe", "http", web.host, web.port, check=http_check)
    assert "http" in passing(client, "c-probe")

    web.health = 503
    eventually(lambda: cluster.nodes("c-probe")[web.address]["weight"], 0)
    assert passing(client, "c-probe") == ["tcp", "none"]
    web.health = 200
    eventually(lambda: passing(client, "c-probe"), ["tcp", "none", "http"])


def test_a_service_that_keeps_failing_is_deregistered(cluster, client):
    host = new_host()
    client.agent.service.register("c-gone", "c-gone-1", host, 1, check=Check.tcp(host, 1, "1s", deregister="1s"))
    assert len(cluster.nodes("c-gone")) == 1
    eventually(lambda: cluster.nodes("c-gone"), {})
    assert client.health.service("c-gone")[1] == []


def test_an_unreachable_service_becomes_silent_and_returns(cluster, client):
    # Nobody accepts, so the kernel drops further attempts once the first check has filled the backlog.
    listener = cluster.enter_context(socket.create_server((new_host(), 0), backlog=0))
    host, port = listener.getsockname()

    client.agent.service.register("c-far", "c-far-1", host, port, check=Check.tcp(host, port, "1s", "1s"))
    eventually(lambda: [(it["status"], it["weight"]) for it in cluster.nodes("c-far").values()], [("offline", 100)])
    eventually(lambda: cluster.nodes("c-far"), {})
    assert [check["Status"] for check in client.health.checks("c-far")[1]] == ["critical"]

    listener.listen(1_000)
    eventually(lambda: passing(client, "c-far"), ["c-far-1"])


def test_a_check_can_be_added_and_removed(client):
    client.agent.service.register("c-add", "c-add-1", "127.0.0.2", 81)
    assert client.agent.check.register("alive", Check.ttl("60s"), "c-add-check", service_id="c-add-1")
    client.agent.service.register("c-add", "c-add-1", "127.0.0.2", 81)
    assert client.agent.check.ttl_fail("c-add-check")
    assert client.agent.checks()["c-add-check"]["Status"] == "critical"
    assert client.agent.check.deregister("c-add-check")
    assert passing(client, "c-add") == ["c-add-1"]


def test_a_blocking_query_waits_for_its_own_service(cluster, client):
    index, entries = client.health.service("c-block")
    assert (int(index) > 0, entries) == (True, [])

    other = consul.Consul(cluster.hosts[2], API_PORT, token=ADMIN_TOKEN)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(other.health.service, "c-block", index=index, wait="10m")
        client.agent.service.register("c-block-other", address="127.0.0.2", port=81)
        assert client.health.service("c-block", index=index, wait="1s") == (index, [])
        assert not waiting.done()

        client.agent.service.register("c-block", address="127.0.0.2", port=81)
        later, entries = waiting.result(60)
    assert (int(later) > int(index), len(entries)) == (True, 1)
    # An index of another cluster.
    assert len(client.health.service("c-block", index=int(later) * 2, wait="10m")[1]) == 1


def test_machines_with_the_same_id_do_not_overwrite_each_other(cluster):
    first, second, third = machines = [new_host() for _ in range(3)]
    for machine in (first, second):
        definition = {"Name": "c-same", "ID": "c-same-8080", "Port": 8080, "Check": {"TTL": "60s"}}
        assert put(cluster, "service/register", definition, machine) == (200, "")
    assert len(cluster.nodes("c-same")) == 2

    for machine in (first, first, third):
        put(cluster, "service/deregister/c-same-8080", source=machine)
    assert list(cluster.nodes("c-same")) == [f"{second}:8080"]
    assert [put(cluster, "check/pass/service:c-same-8080", source=it)[0] for it in machines] == [404, 200, 404]

    # A custom id follows a service to another port. Only an admin can deregister it from another machine.
    for port in (1, 2):
        put(cluster, "service/register", {"Name": "c-moved", "ID": "c-moved-a", "Port": port}, first)
    put(cluster, "service/deregister/c-moved-a", source=third, token=cluster.token("c-moved", "register"))
    assert list(cluster.nodes("c-moved")) == [f"{first}:2"]
    put(cluster, "service/deregister/c-moved-a", source=third)
    assert cluster.nodes("c-moved") == {}


def test_tagged_addresses_are_kept(cluster, client):
    tagged = {"grpc": {"Address": "grpc://127.0.0.2:9000", "Port": 9000}}
    put(cluster, "service/register", {"Name": "c-tagged", "Port": 1, "TaggedAddresses": tagged})
    assert client.health.service("c-tagged")[1][0]["Service"]["TaggedAddresses"] == tagged


def test_a_gateway_gives_local_clients_its_default_token(cluster, tmp_path):
    token_file = tmp_path / "token"
    token_file.write_text(cluster.token("c-default", "register", "--ns", "c-default") + "\r\n")
    host, gateway = cluster.gateway("c-default", flags=[f"--adapter-token-file={token_file}"])

    anonymous = consul.Consul(host, ADMIN_PORT)
    assert anonymous.agent.service.register("c-default", port=81)
    for client, name in [(anonymous, "c-foreign"), (consul.Consul(host, ADMIN_PORT, token="wrong"), "c-default")]:
        with pytest.raises(consul.ACLPermissionDenied):
            client.health.service(name)
    gateway.terminate()


def test_tokens_apply(cluster, client):
    client.agent.service.register("c-foreign", "c-foreign-1", "127.0.0.2", 81)
    scoped = consul.Consul(cluster.hosts[0], API_PORT, token=cluster.token("c-scoped", "register", "--ns", "c-own"))
    scoped.agent.service.register("c-own", address="127.0.0.2", port=81)
    scoped.agent.service.deregister("c-foreign-1")

    assert list(scoped.catalog.services()[1]) == list(scoped.agent.services()) == ["c-own"]
    assert len(cluster.nodes("c-foreign")) == 1
    for denied in [
        lambda: scoped.agent.service.register("c-foreign", address="127.0.0.2", port=82),
        lambda: scoped.health.service("c-foreign"),
        consul.Consul(cluster.hosts[0], API_PORT).agent.services,
    ]:
        with pytest.raises(consul.ACLPermissionDenied):
            denied()


def test_what_is_not_supported_is_an_error(cluster, client):
    for unsupported in [lambda: client.kv.put("a", "b", acquire="session"), client.session.create]:
        with pytest.raises(consul.ConsulException, match="does not support"):
            unsupported()

    url = f"http://{cluster.apis[0]}/v1/health/service/a"
    response = requests.get(url, {"filter": "Service.ID matches a", "token": ADMIN_TOKEN}, timeout=30)
    assert (response.status_code, "filter" in response.text) == (501, True)

    foreign = {"Name": "c-bad", "Address": "127.0.0.2", "Port": 1, "Check": {"TCP": "127.0.0.3:1", "Interval": "1s"}}
    status, message = put(cluster, "service/register", foreign)
    assert (status, "own address" in message, cluster.nodes("c-bad")) == (400, True, {})
