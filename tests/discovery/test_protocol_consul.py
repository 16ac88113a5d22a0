"""Consul's protocol, as its clients depend on it."""

import base64
import json
import resource
import signal
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import consul
import grpc
import launcher
import pytest
from adapters import AdapterCluster
from consul_wire import Client
from launcher import ADMIN_PORT, eventually, new_host


def test_the_first_responses_after_a_restart_of_all_members_are_true(own_cluster):
    cluster = own_cluster
    requests = []
    for api in cluster.apis:
        client = Client(api)
        for port, path in [(1, "service/deregister/web-1"), (2, "check/pass/service:web-2")]:
            client.register("web", port, Check={"TTL": "1h"})
            requests.append((client, f"agent/{path}"))
    for index in range(len(cluster.apis)):
        cluster.kill_member(index)

    def first_result(client, path):
        return eventually(lambda: (status := client.put(path).status) < 500 and status)

    with ThreadPoolExecutor(len(requests)) as pool:
        results = [pool.submit(first_result, *request) for request in requests]
        cluster.start()
    assert {result.result() for result in results} == {200}
    assert client.ports("web") == [2, 2, 2]


def test_a_watch_through_a_gateway_leaves_a_member_that_hangs(own_cluster):
    cluster = own_cluster
    host, _ = cluster.gateway("web")
    client = Client(f"{host}:{ADMIN_PORT}")
    index = client.get("health/service/web").revision
    waiting = client.send("GET", "health/service/web", index=index, wait="10m")

    cluster.members.pop(cluster.leader()).send_signal(signal.SIGSTOP)
    assert waiting().status == 200
    eventually(lambda: client.put("agent/service/register", {"Name": "web", "Port": 1}).status, 200)
    assert client.ports("web", index=index) == [1]


@pytest.fixture
def identity(tmp_path):
    """The files of a self-signed certificate for shop.test, and of its key."""
    files = tmp_path / "cert.pem", tmp_path / "key.pem"
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=shop.test"
    command += " -addext subjectAltName=DNS:shop.test -addext basicConstraints=CA:FALSE"
    subprocess.run([*command.split(), "-out", files[0], "-keyout", files[1]], check=True)
    return files


def expect_checks(client, name, good, bad):
    """Each check begins with the opposite of its expected status, so only a probe can satisfy the test."""
    for port, check in enumerate(good + bad, 1):
        status = "critical" if check in good else "passing"
        client.register(name, port, Check={**check, "Interval": "1s", "Status": status})
    eventually(lambda: client.ports(name, passing=1), list(range(1, len(good) + 1)))


def test_grpc_checks(cluster, identity, request):
    client = Client(cluster.api)
    replies = {b"": b"\x08\x01", b"\n\x02up": b"\x08\x01", b"\n\x04down": b"\x08\x02"}
    check = grpc.unary_unary_rpc_method_handler(
        lambda message, call: replies.get(message) or call.abort(grpc.StatusCode.NOT_FOUND, "")
    )
    health = grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": check})
    server = grpc.server(ThreadPoolExecutor(2), [health])
    credentials = grpc.ssl_server_credentials([(identity[1].read_bytes(), identity[0].read_bytes())])
    plain = f"{client.source}:{server.add_insecure_port(f'{client.source}:0')}"
    tls = {"GRPC": f"localhost:{server.add_secure_port(f'{client.source}:0', credentials)}", "GRPCUseTLS": True}
    server.start()
    request.addfinalizer(lambda: server.stop(None))

    good = [{"GRPC": plain}, {"GRPC": f"{plain}/up"}, {**tls, "TLSSkipVerify": True}]
    bad = [{"GRPC": f"{plain}/down"}, {"GRPC": f"{plain}/unknown"}, tls, {**tls, "GRPCUseTLS": False}]
    expect_checks(client, "pc-grpc", good, bad)


def test_https_checks(tmp_path, identity, monkeypatch):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(int(self.path[1:]))
            self.end_headers()

    server = ThreadingHTTPServer((new_host(), 0), Handler)
    host, port = server.server_address
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*identity)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()

    https = {"HTTP": f"https://{host}:{port}/200"}
    tcp = {"TCP": f"{host}:{port}", "TCPUseTLS": True}
    named = {"TLSServerName": "shop.test"}
    good = [https | named, tcp | named, https | {"TLSSkipVerify": True}]
    bad = [https, tcp, named | {"HTTP": f"https://{host}:{port}/500"}]
    variables = launcher.environment(SSL_CERT_FILE=str(identity[0]))
    monkeypatch.setattr(launcher, "environment", lambda: variables)
    with AdapterCluster(tmp_path, size=1) as cluster:
        cluster.callback(server.shutdown)
        expect_checks(Client(cluster.api, source=host), "web", good, bad)


def test_a_service_may_have_a_tag_for_each_of_its_methods(cluster):
    client = Client(cluster.api, cluster.token("pc-tags", "register"))
    tags = [f"e-{method:0450x}" for method in range(250)]
    client.register("pc-tags", 1, Tags=tags)
    assert client.get("health/service/pc-tags").json[0]["Service"]["Tags"] == tags

    reply = client.put("agent/service/register", {"Name": "pc-tags", "Port": 2, "Tags": tags * 2})
    assert (reply.status, b"131072" in reply.body) == (400, True)
    client.put("agent/service/deregister/pc-tags-1")


def test_what_an_operator_has_taken_out_is_in_no_list(cluster):
    client = Client(cluster.api)
    for port, version in enumerate(["v1", "v1", "v1", "v2"], 1):
        client.register("pc-out", port, Meta={"version": version}, Check={"TTL": "1h", "Status": "passing"})
    cluster.ctl("node", "weight", "pc-out", f"{client.source}:2", "0")
    cluster.ctl("node", "drain", "pc-out", f"{client.source}:3")
    cluster.ctl("split", "set", "pc-out", "v1=100")

    assert client.ports("pc-out") == [1]
    assert list(client.get("agent/services", filter='Service == "pc-out"').json) == ["pc-out-1"]
    for path in ["catalog/service", "agent/health/service/name"]:
        assert len(client.get(f"{path}/pc-out").json) == 1

    # Each service still finds itself.
    assert len({check["ServiceID"] for check in client.get("health/checks/pc-out").json}) == 4
    assert client.get("agent/service/pc-out-3").status == 200
    cluster.ctl("split", "clear", "pc-out")
    assert client.ports("pc-out") == [1, 4]


def test_a_member_is_a_shared_agent_and_a_gateway_a_local_one(cluster):
    host, gateway = cluster.gateway("pc-agent")
    local = Client(f"{host}:{ADMIN_PORT}")
    remote = Client(cluster.api)
    local.register("pc-agent", 1, Address=host, Check={"TTL": "1h", "Status": "critical"})
    remote.register("pc-agent", 1)

    def addresses(client):
        return {it["Address"] for it in client.get("agent/services").json.values() if it["Service"] == "pc-agent"}

    assert addresses(Client(cluster.api)) == {host, remote.source}
    assert addresses(local) == {host}
    assert remote.get("agent/service/pc-agent-1").json["Address"] == remote.source
    assert local.get("agent/health/service/id/pc-agent-1", format="text")[:2] == (503, b"critical")
    gateway.terminate()


def test_a_health_indicator_without_a_token_gets_an_empty_catalog(cluster):
    Client(cluster.api).register("pc-hidden", 1)
    anonymous = Client(cluster.api, token=None)
    assert anonymous.get("catalog/services")[:2] == (200, b"{}")
    assert anonymous.get("catalog/services", index=1).status == 403
    assert anonymous.get("health/service/pc-hidden").status == 403
    assert Client(cluster.api, token="wrong").get("catalog/services").status == 403


@pytest.mark.parametrize("weight", [1, 100, 65_535])
def test_a_service_can_be_registered_again_as_it_was_read(cluster, weight):
    name = f"pc-again-{weight}"
    client = Client(cluster.api, cluster.token(name, "register"))
    client.register(name, 1, Weights={"Passing": weight, "Warning": 1}, Tags=["a"], Meta={"b": "c"})
    before = client.get(f"agent/service/{name}-1").json
    assert before["Weights"]["Passing"] == weight

    client.register(name, 1, **before)
    assert client.get(f"agent/service/{name}-1").json["ContentHash"] == before["ContentHash"]
    client.register(name, 1, **client.get(f"health/service/{name}").json[0]["Service"])


def test_a_watch_of_one_service_blocks_on_its_hash(cluster):
    client = Client(cluster.api)
    path = "agent/service/pc-hash-1"
    client.register("pc-hash", 1, Check={"TTL": "1h"})
    known = client.get(path).headers["X-Consul-ContentHash"]
    waiting = client.send("GET", path, hash=known)

    client.register("pc-hash", 2)
    client.put("agent/check/fail/service:pc-hash-1")
    started = time.monotonic()
    assert client.get(path, hash=known, wait="500ms").json["ContentHash"] == known
    assert time.monotonic() - started >= 0.5

    client.register("pc-hash", 1, Tags=["new"])
    assert waiting().json["Tags"] == ["new"]


def test_the_agent_reports_health_by_status(cluster):
    client = Client(cluster.api)
    paths = ["agent/health/service/id/pc-health-1", "agent/health/service/name/pc-health"]
    assert [client.get(path).status for path in paths] == [404, 404]

    client.register("pc-health", 2)
    client.register("pc-health", 1, Check={"TTL": "1h"})
    for status, code in [("passing", 200), ("warning", 429), ("critical", 503)]:
        client.put("agent/check/update/service:pc-health-1", {"Status": status})
        one, both = (client.get(path) for path in paths)
        assert (one.status, one.json["AggregatedStatus"]) == (code, status)
        assert (both.status, [it["AggregatedStatus"] for it in both.json]) == (code, [status, "passing"])


def test_a_list_of_one_state_has_each_kind_of_failure(cluster):
    client = Client(cluster.api, cluster.token("pc-state", "register", "--ns", "pc-state"))
    host = new_host()
    for port, status in enumerate(["passing", "warning", "critical", "passing", "passing", "passing"], 1):
        client.register("pc-state", port, Address=host, Check={"TTL": "1h", "Status": status})
    client.put("agent/service/maintenance/pc-state-4", enable="true")
    cluster.ctl("node", "drain", "pc-state", f"{host}:5")
    cluster.ctl("node", "weight", "pc-state", f"{host}:6", "0")

    everything = client.get("health/state/any").json
    assert client.get(f"health/node/{host}").json == everything
    for status, count in [("passing", 5), ("warning", 1), ("critical", 4)]:
        listed = client.get(f"health/state/{status}").json
        assert (listed, len(listed)) == ([check for check in everything if check["Status"] == status], count)


@pytest.mark.parametrize(
    ("path", "body"),
    [("agent/service/register", {"Name": "a", "Checks": [{}] * 100_000}), ("agent/check/pass/a?" + "a&" * 2_000, None)],
    ids=["objects", "parameters"],
)
def test_input_that_would_take_much_memory_is_rejected(cluster, path, body):
    assert Client(cluster.api).put(path, body).status == 400


def test_each_list_has_a_filter(cluster):
    client = Client(cluster.api, cluster.token("pc-filter", "register", "--ns", "pc-filter"))
    other = new_host()
    client.register("pc-filter", 1, Tags=["blue"], Meta={"env": "a"}, Check={"TTL": "1h"})
    client.register("pc-filter", 2, Tags=["green"], Address=other, Check={"TTL": "1h"})

    for path, expression in [
        ("health/service/pc-filter", '"blue" in Service.Tags and Service.Meta.env == a'),
        ("health/checks/pc-filter", "blue in ServiceTags"),
        ("health/state/any", "blue in ServiceTags"),
        ("catalog/service/pc-filter", 'ServiceMeta["env"] == "a"'),
        ("catalog/nodes", f'Address == "{other}"'),
        ("agent/services", "env in Meta"),
        ("agent/checks", "ServiceID == `pc-filter-1`"),
    ]:
        assert len(client.get(path).json) > len(client.get(path, filter=expression).json) == 1, path
        assert client.get(path, filter="Unknown == a").status == 400
    assert client.get("catalog/services", filter="ServiceMeta.env == a").json == {"pc-filter": ["blue"]}


def test_kv_returns_the_bytes_and_flags_that_were_written(cluster):
    client = Client(cluster.api)
    path = "kv/bytes%2F%E5%90%8D%20a+b"
    values = ["\ufeff a: 名\r\n".encode(), bytes(range(256)), bytes(100_000), b'{"consul_base64":"YQ=="}', b""]
    for value, flags in zip(values, [0, 2**64 - 1, 0, 7, 0], strict=True):
        assert client.put(path, value, flags=flags).json is True
        [pair] = client.get(path).json
        assert (pair["Key"], pair["Flags"]) == ("bytes/名 a+b", flags)
        assert pair["Value"] == (base64.b64encode(value).decode() or None)
        assert client.get(path, raw="").body == value

    assert client.put(path, b"x" * 300_000).status == 413
    assert [client.put(f"kv/{key}").status for key in ["", "%FF", "%0A", "x" * 250]] == [400] * 4


def test_kv_lists_and_deletes_by_prefix(cluster):
    client = Client(cluster.api)
    keys = ["tree/", "tree/a", *(f"tree/b/{number:02}" for number in range(20))]
    for key in ["trees", *reversed(keys)]:
        client.put(f"kv/{key}")

    assert [pair["Key"] for pair in client.get("kv/tree/", recurse="").json] == keys
    for spelling in ["separator", "seperator"]:
        assert client.get("kv/tree/", keys="", **{spelling: "/"}).json == ["tree/", "tree/a", "tree/b/"]
    assert client.delete("kv//", recurse="").status == 400
    assert client.delete("kv/tree/", recurse="").json is True
    assert client.get("kv/tree", keys="").json == ["trees"]
    assert client.get("kv/tree/", recurse="")[:2] == (404, b"")


def test_kv_compare_and_set_has_one_winner(cluster):
    clients = [Client(api) for api in cluster.apis * 2]
    client = clients[0]
    assert client.put("kv/cas", cas=1).json is False
    index = 0
    for _ in range(2):
        writes = [it.send("PUT", "kv/cas", f"{index} {it.source}", cas=index) for it in clients]
        assert sum(write().json for write in writes) == 1
        client.put("kv/other", str(index))
        index = client.get("kv/cas").revision

    assert client.put("kv/cas", cas="").status == 400
    assert [client.delete("kv/cas", cas=cas).json for cas in [0, index - 1, index, index]] == [False, False, True, True]


@pytest.mark.parametrize("query", [{}, {"recurse": ""}], ids=["key", "prefix"])
def test_kv_queries_wake_for_their_own_keys(cluster, query):
    client = Client(cluster.api)
    path = f"kv/wake-{len(query)}"
    index = client.get(path, **query).revision
    for method, value, status in [("PUT", "a", 200), ("PUT", "b", 200), ("DELETE", None, 404)]:
        waiting = client.send("GET", path, index=index, **query)
        client.send(method, path, value)()
        for reply in [waiting(), client.get(path, index=index, **query)]:
            assert (reply.status, reply.revision > index) == (status, True)

        index = reply.revision
        if value:
            client.put("kv/other", value)
        assert client.get(path, index=index, wait="200ms", **query).revision == index
        # An index of another cluster.
        assert client.get(path, index=2**60, **query).revision < 2**60


def test_an_outdated_index_gets_the_change_however_short_the_wait(cluster):
    client = Client(cluster.api)
    client.put("kv/short-wait", "old")
    old = client.get("kv/short-wait").revision
    client.put("kv/short-wait", "new")
    new = client.get("kv/short-wait").revision

    with ThreadPoolExecutor(8) as pool:
        indexes = pool.map(lambda _: client.get("kv/short-wait", index=old, wait="1us").revision, range(500))
    assert set(indexes) == {new}


def test_kv_has_the_grants_and_history_of_the_configuration(cluster):
    cluster.ctl("config", "set", "consul/team/secret", "a")
    cluster.ctl("config", "set", "consul/team/limit", "5", "--type", "int")
    grants = ["--read-config", "consul/team/limit*", "--write-config", "consul/team/own/"]
    client = Client(cluster.api, cluster.token("pc-kv", "read", *grants))

    assert client.get("kv/", keys="").json == ["team/limit"]
    assert client.get("kv/team/limit", raw="").body == b"5"
    assert client.get("kv/team/s", keys="", index=client.get("kv/team/limit").revision, wait="1ms").status == 404
    for denied in [
        client.get("kv/team/secret"),
        client.put("kv/team/limit", cas=1),
        client.delete("kv/team/", recurse=""),
        Client(cluster.api, cluster.token("pc-no-kv", "read")).get("kv/team/", recurse=""),
    ]:
        assert denied.status == 403

    client.put("kv/team/own/a", b"\xff", flags=1)
    client.put("kv/team/own/a", "text")
    assert cluster.ctl("config", "get", "consul/team/own/a") == "text\n"
    last = max(it["revision"] for it in json.loads(cluster.ctl("history", "-o", "json")) if "team/own/a" in str(it))
    cluster.ctl("undo", str(last))
    [pair] = client.get("kv/team/own/a").json
    assert (pair["Value"], pair["Flags"]) == ("/w==", 1)


def test_what_cannot_be_done_is_rejected_by_name_and_defaults_pass(cluster):
    client = Client(cluster.api)
    defaults = {"ns": "default", "partition": "", "near": "_agent", "cached": "", "_": "1"}
    assert client.put("kv/guarded", "kept", **defaults).json is True
    for name, value in [("ns", "a"), ("partition", "a"), ("peer", "a"), ("acquire", ""), ("release", "a")]:
        for reply in [client.put("kv/guarded", **{name: value}), client.delete("kv/guarded", **{name: value})]:
            assert (reply.status, f'"{name}"'.encode() in reply.body) == (501, True)
    assert client.get("kv/guarded", raw="").body == b"kept"

    unset = {"Kind": "", "Namespace": "default", "Proxy": {"Expose": {}}, "Connect": {"Native": False}}
    client.register("pc-guard", 1, **unset, Check={"Args": [], "Body": "", "FailuresBeforeCritical": 0})
    for name, fields in [
        (b"socketpath", {"SocketPath": "/a"}),
        (b"namespace", {"Namespace": "a"}),
        (b"connect", {"Connect": {"SidecarService": {}}}),
        (b"aliasnode", {"Checks": [{"AliasNode": "a"}]}),
        (b"osservice", {"Check": {"os_service": "a"}}),
        (b"exactly one", {"Check": {"HTPP": "a", "Interval": "1s"}}),
    ]:
        assert name in client.put("agent/service/register", {"Name": "pc-guard", "Port": 2, **fields}).body
    assert client.ports("pc-guard") == [1]


def test_keys_are_written_only_to_this_data_center(tmp_path):
    with AdapterCluster(tmp_path, size=1) as cluster:
        client = Client(cluster.api)
        for name in ["", "DC1", "dc1"]:
            assert client.put("kv/db", "kept", dc=name).json is True
        for reply in [client.put("kv/db", "lost", dc="dc2"), client.delete("kv/", recurse="", dc="dc2")]:
            assert (reply.status, b"consul_datacenter" in reply.body) == (500, True)

        real = consul.Consul(cluster.hosts[0], launcher.API_PORT, token=launcher.ADMIN_TOKEN, dc="dc2")
        with pytest.raises(consul.ConsulException, match="consul_datacenter"):
            real.kv.put("db", "lost")
        assert real.kv.get("db")[1]["Value"] == b"kept"
        assert real.agent.service.register("pc-east", port=1) is True
        assert len(real.health.service("pc-east")[1]) == 1

        cluster.kill_member(0)
        cluster.flags = ["--consul-datacenter=east"]
        cluster.start()
        assert client.put("kv/db", "kept", dc="east").json is True
        assert client.put("kv/db", "lost", dc="dc1").status == 500
        for send in [client.put, client.delete, client.get]:
            reply = send("kv/db", dc="west")
            assert (reply.status, b"No path to datacenter" in reply.body) == (500, True)
        assert client.get("kv/db", raw="", dc="east").body == client.get("kv/db", raw="").body == b"kept"
        assert client.get("status/leader", dc="west").status == 500
        assert client.get("catalog/datacenters", dc="west").json == ["east"]
        assert client.get("agent/self", dc="west").json["Config"]["Datacenter"] == "east"


def test_a_repeated_registration_keeps_a_failed_or_expired_check(cluster):
    client = Client(cluster.api)
    for port, ttl in [(1, "1h"), (2, "1s")]:
        client.register("pc-keep", port, Check={"TTL": ttl})
    client.put("agent/check/fail/service:pc-keep-1", note="disk full")
    eventually(lambda: client.ports("pc-keep", passing=1), [])

    for port in [1, 2]:
        client.register("pc-keep", port, Check={"TTL": "2h", "Status": "passing"})
    checks = client.get("health/checks/pc-keep").json
    assert [(check["Status"], check["Output"]) for check in checks] == [("critical", "disk full"), ("critical", "")]


def test_a_check_that_is_registered_again_on_its_own_keeps_its_status(cluster):
    client = Client(cluster.api)
    client.register("pc-again", 1)
    check = {"Name": "pc-again-disk", "ServiceID": "pc-again-1", "TTL": "1h"}
    for report, passing in [("fail", []), ("pass", [1])]:
        assert client.put("agent/check/register", check).status == 200
        client.put(f"agent/check/{report}/pc-again-disk")
        assert client.put("agent/check/register", check).status == 200
        assert client.ports("pc-again", passing=1) == passing


def test_a_check_follows_redirects_only_on_its_own_host(cluster):
    web = cluster.service("v1")
    broken = cluster.service("v1", host=web.host)
    foreign = cluster.service("v1")
    broken.health = 500

    def to(url):
        return {"HTTP": f"http://{web.address}/to/{url}"}

    good = [to("/health"), to("/to//health"), to(f"http://{foreign.address}/health")]
    bad = [to(f"http://{broken.address}/health"), to("/to/" * 10 + "/"), to("/health") | {"DisableRedirects": True}]
    expect_checks(Client(cluster.api, source=web.host), "pc-redirect", good, bad)
    assert foreign.checks == []


def test_a_check_is_critical_after_its_number_of_failures(cluster):
    web = cluster.service("v1")
    client = Client(cluster.api, source=web.host)
    check = {"HTTP": f"http://{web.address}/health", "Interval": "1s", "FailuresBeforeCritical": 3}
    client.register("pc-streak", 1, Check=check)
    eventually(lambda: client.ports("pc-streak", passing=1), [1])

    web.checks.clear()
    web.health = 500
    eventually(lambda: client.ports("pc-streak", passing=1), [])
    assert len(web.checks) >= 3


def test_a_service_without_a_port_is_listed_and_never_routed(cluster):
    client = Client(cluster.api)
    for name, port in [("b", 0), ("a", None), ("b", None)]:
        client.register("pc-worker", port, ID=name)

    entries = client.get("health/service/pc-worker", passing=1).json
    assert [(entry["Service"]["ID"], entry["Service"]["Port"]) for entry in entries] == [("a", 0), ("b", 0)]
    assert [(node["weight"], node["not_serving"]) for node in cluster.nodes("pc-worker").values()] == [(0, True)] * 2
    assert json.loads(launcher.fetch(cluster.api, "/nacos/v1/ns/instance/list?serviceName=pc-worker"))["hosts"] == []

    client.register("pc-worker", 1, ID="a")
    client.put("agent/service/deregister/b")
    assert client.ports("pc-worker") == [1]


def test_machines_and_members_have_consuls_fields(cluster):
    client = Client(cluster.api)
    host = client.source
    client.register("pc-machine", 1, tagged_addresses={"wan": {"address": host, "port": 2}})
    assert client.get("agent/service/pc-machine-1").json["TaggedAddresses"] == {"wan": {"Address": host, "Port": 2}}

    node = client.get(f"catalog/node/{host}").json
    assert (node["Node"]["TaggedAddresses"], list(node["Services"])) == ({"lan": host, "wan": host}, ["pc-machine-1"])
    assert [check["CheckID"] for check in client.get(f"health/node/{host}").json] == ["serfHealth"]
    assert client.get("catalog/node/unknown").json is None
    assert [entry["Node"] for entry in client.get("catalog/service/consul").json] == cluster.hosts

    own = client.get("agent/self").json
    assert own["Config"]["Version"]
    assert own["Member"] in client.get("agent/members").json
    scoped = Client(cluster.api, cluster.token("pc-machine", "read", "--ns", "pc-nothing"))
    assert (scoped.get("catalog/nodes").json, scoped.get(f"catalog/node/{host}").json) == ([], None)


def test_a_gateway_forwards_hundreds_of_watches_beside_other_requests(cluster):
    host, gateway = cluster.gateway("pc-watches")
    client = Client(f"{host}:{ADMIN_PORT}")
    client.put("kv/watched", "old")
    index = client.get("kv/watched").revision

    count = min(400, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 8)
    watches = [client.send("GET", "kv/watched", index=index, raw="") for _ in range(count)]
    assert client.put("kv/watched", "new").json is True
    assert {watch().body for watch in watches} == {b"new"}
    gateway.terminate()


def test_an_index_moves_only_with_its_own_records_also_beyond_the_feed(tmp_path):
    with AdapterCluster(tmp_path, "--feed-ring=16", size=1) as cluster:
        client = Client(cluster.api)
        client.put("kv/app/a")
        client.put("kv/app/b")
        client.register("web", 1, Meta={"version": "v1"})

        def outrun_the_feed():
            for number in range(20):
                client.put("kv/other", str(number))

        for path, query, change in [
            ("kv/app/", {"recurse": ""}, lambda: client.delete("kv/app/a")),
            ("kv/missing", {}, lambda: client.put("kv/missing")),
            ("health/service/web", {}, lambda: cluster.ctl("split", "set", "web", "v1=100")),
        ]:
            index = client.get(path, **query).revision
            outrun_the_feed()
            assert client.get(path, index=index, wait="50ms", **query).revision == index
            assert client.get(path, **query).revision == index

            change()
            outrun_the_feed()
            assert client.get(path, index=index, **query).revision > index
