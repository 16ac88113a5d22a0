"""What Java, Go and Node clients depend on, as plain requests. These tests are quick, and run for each push."""

import hashlib
import json
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import requests
from adapters import AdapterCluster, versions
from launcher import ADMIN_TOKEN, KENGER, PROXY_PORT, TIMEOUT_SECONDS, environment, eventually, fetch, new_host
from nacos_wire import Connection

IP = "127.0.0.2"
GO_CLIENT = "Nacos-Go-Client:v2.2.7"
# A gateway names its client with this header.
RELAYED = "x-kenger-plaintext-client"


def call(cluster, method, path, token=ADMIN_TOKEN, headers=None, member=0, api="v1", **fields):
    url = f"{cluster.urls[member]}/nacos/{api}/{path}?accessToken={token}"
    return requests.request(method, url, data=fields, headers=headers, timeout=TIMEOUT_SECONDS)


def register(cluster, service, port, metadata=None, ip=IP, **fields):
    metadata = json.dumps({"preserved.heart.beat.timeout": "3600000", **(metadata or {})})
    return call(cluster, "POST", "ns/instance", serviceName=service, ip=ip, port=port, metadata=metadata, **fields)


def listed(cluster, service, field="weight", **options):
    hosts = call(cluster, "GET", "ns/instance/list", serviceName=service, **options).json()["hosts"]
    return {host["port"]: host[field] for host in hosts}


def node_weights(cluster, service):
    return [node["weight"] for node in cluster.nodes(service).values()]


def endpoints(*ports):
    return {"dubbo.endpoints": json.dumps([{"port": port, "protocol": "tri"} for port in ports])}


def test_a_push_follows_every_subscription_and_has_the_time_of_day(cluster):
    register(cluster, "p-push", 81)
    with Connection(cluster.hosts[1]) as client:
        # Only some pushes are made in the millisecond of their response.
        for _ in range(30):
            before_ms = int(time.time() * 1_000)
            responded_ms = client.subscribe("p-push")["lastRefTime"]
            eventually(lambda since=responded_ms: any(push["lastRefTime"] > since for push in client.pushes))
            assert client.pushed() == [81]
            assert before_ms - 2_000 <= responded_ms <= time.time() * 1_000 + 2_000


def test_a_response_is_never_as_new_as_a_push_with_a_later_state(cluster):
    done = threading.Event()

    def query(client):
        """Returns the number of instances and the time of each response."""
        responses = []
        while not done.is_set():
            info = client.call("ServiceQueryRequest", serviceName="p-order")["serviceInfo"]
            responses.append((len(info["hosts"]), info["lastRefTime"]))
        return responses

    # A query for a large service waits for its turn, after it has read the state.
    for port in range(1, 131):
        register(cluster, "p-order", port)
    host = cluster.hosts[cluster.leader()]
    with Connection(host) as subscriber, Connection(host) as reader, ThreadPoolExecutor(16) as pool:
        subscriber.subscribe("p-order")
        queries = [pool.submit(query, reader) for _ in range(16)]
        try:
            for port in range(131, 161):
                register(cluster, "p-order", port)
                eventually(lambda: len(subscriber.pushed() or []), port)
        finally:
            done.set()
        responses = [response for responses in queries for response in responses.result()]

    # A client keeps the list with the latest time.
    pushed_at = {len(push["hosts"]): push["lastRefTime"] for push in subscriber.pushes}
    overtaken = [(at, pushed_at[count + 1]) for count, at in responses if count + 1 in pushed_at]
    assert overtaken
    assert [(at, push_at) for at, push_at in overtaken if at >= push_at] == []


@pytest.mark.parametrize("order", [1, -1])
def test_a_name_with_a_dot_and_a_group_get_separate_namespaces(cluster, order):
    name = f"p-dot{order}"
    first, second = [f"DEFAULT_GROUP@@{name}.PAY", f"PAY@@{name}"][::order]
    usual = f"{name}.PAY"

    def ports():
        nodes = cluster.call("upstream/node/list")
        return sorted((node["ns"] == usual, node["port"]) for node in nodes if node["ns"].startswith(usual))

    def deregister(service, port):
        assert call(cluster, "DELETE", "ns/instance", serviceName=service, ip=IP, port=port).ok

    with Connection(cluster.hosts[1]) as client:
        client.subscribe(second)
        register(cluster, first, 81)
        # Through another member, and once at the same address.
        for port in [81, 82]:
            assert register(cluster, second, port, member=2).ok
        assert ports() == [(False, 81), (False, 82), (True, 81)]
        assert (list(listed(cluster, first)), list(listed(cluster, second))) == ([81], [81, 82])
        eventually(client.pushed, [81, 82])

        for service in [first, second]:
            group, _, own = service.partition("@@")
            assert own in call(cluster, "GET", "ns/service/list", groupName=group).json()["doms"]
            assert call(cluster, "PUT", "ns/instance/beat", serviceName=service, ip=IP, port=81).json()["code"] == 10200

        # Each keeps its namespace when all have stopped, and the second one returns first.
        for service, port in [(second, 81), (second, 82), (first, 81)]:
            deregister(service, port)
        assert client.register(second, ip=IP, port=83)["success"]
        register(cluster, first, 84)
        assert ports() == [(False, 83), (True, 84)]


def test_shares_survive_truncation(cluster):
    for port, version in [(81, "v1"), (82, "v2"), (83, "v2")]:
        register(cluster, "p-share", port, {"version": version})
    assert listed(cluster, "p-share") == {81: 1, 82: 1, 83: 1}

    cluster.ctl("node", "weight", "p-share", f"{IP}:81", "90")
    assert listed(cluster, "p-share") == {81: 9, 82: 10, 83: 10}
    cluster.ctl("split", "set", "p-share", "v1=99", "v2=1")
    assert listed(cluster, "p-share") == {81: 198, 82: 1, 83: 1}


def test_the_whole_range_of_weights_keeps_its_ratios_also_for_gateways(cluster):
    token = cluster.token("p-range", "register")
    weights = {81: 100, 82: 3, 83: 10_000, 84: 500}
    for port, weight in weights.items():
        assert register(cluster, "p-range", port, weight=weight, token=token).ok
    assert listed(cluster, "p-range") == weights
    eventually(lambda: node_weights(cluster, "p-range"), [100, 3, 10_000, 500])
    assert register(cluster, "p-range", 85, weight=10_001).status_code == 400

    cluster.ctl("node", "drain", "p-range", f"{IP}:82")
    for port in [83, 84]:
        call(cluster, "DELETE", "ns/instance", serviceName="p-range", ip=IP, port=port)
    eventually(lambda: node_weights(cluster, "p-range"), [10_000, 0])


def test_what_is_taken_out_is_omitted_unless_the_client_would_ignore_the_list(cluster):
    for port, version in [(81, "v1"), (82, "v1"), (83, "v1"), (84, "v2")]:
        register(cluster, "p-out", port, {"version": version})
    cluster.ctl("split", "set", "p-out", "v1=100")
    cluster.ctl("node", "weight", "p-out", f"{IP}:82", "0")
    cluster.ctl("node", "drain", "p-out", f"{IP}:83")
    go = {"User-Agent": GO_CLIENT}
    assert list(listed(cluster, "p-out")) == list(listed(cluster, "p-out", headers=go)) == [81]

    # The held version does not stand in.
    cluster.drain("p-out", IP, 81)
    assert listed(cluster, "p-out") == {}
    assert fetch(cluster.api, "/v1/health/service/p-out") == b"[]"
    assert set(listed(cluster, "p-out", "enabled", headers=go).values()) == {False}
    with Connection(cluster.hosts[0], client=GO_CLIENT) as client:
        client.subscribe("p-out")
        eventually(lambda: client.pushed("enabled"), [False] * 4)


def test_dubbo_interfaces_follow_their_application(cluster):
    interface = "providers:p.Shop:1.0:"
    for port, version in [(81, "v1"), (82, "v2")]:
        register(cluster, "p-app", port, {"kenger.version": version, **endpoints(port, port + 10)})
    # 92 is a second protocol, and the application of 83 has not registered yet.
    for port in [81, 82, 83, 92]:
        register(cluster, interface, port, {"application": "p-app", "version": "1.0"})
    register(cluster, interface, 99, {"application": "p-other"})

    with Connection(cluster.hosts[2]) as client:
        client.subscribe(interface)
        for command, ports in [
            ("split set p-app v1=100", [81, 99]),
            ("split clear p-app", [81, 82, 83, 92, 99]),
            (f"node drain p-app {IP}:82", [81, 83, 99]),
            (f"node weight p-app {IP}:81 0", [83, 99]),
        ]:
            cluster.ctl(*command.split())
            assert list(listed(cluster, interface)) == ports
            eventually(client.pushed, ports)


def test_the_label_splits_a_dubbo_interface_whose_callers_read_its_own_version(cluster):
    for name, own in [("plain", {}), ("numbered", {"version": "1.0"})]:
        interface = f"providers:p.{name}:{own.get('version', '')}:"
        for port, label in [(81, "v1"), (82, "v2")]:
            register(cluster, interface, port, {"kenger.version": label, **own})

        [namespace] = [word for word in cluster.ctl("ns", "list").split() if "providers" in word and name in word]
        cluster.ctl("split", "set", namespace, "v1=0", "v2=100")
        metadata = listed(cluster, interface, "metadata")
        assert list(metadata) == [82]
        assert metadata[82].get("version") == own.get("version")


def test_a_dubbo_port_beside_an_http_port_gets_no_requests_from_gateways(cluster):
    rpc = cluster.service("rpc")
    web = cluster.service("web", host=rpc.host)
    register(cluster, "p-both", rpc.port, endpoints(rpc.port), ip=rpc.host)
    host, gateway = cluster.gateway("p-both")
    url = f"http://{host}:{PROXY_PORT}/"
    eventually(lambda: versions(url, 1), {"rpc": 1})

    register(cluster, "p-both", web.port, {"version": "v1"}, ip=web.host)
    eventually(lambda: versions(url, 30), {"web": 30})
    gateway.terminate()

    cluster.ctl("split", "set", "p-both", "v1=100")
    assert set(listed(cluster, "p-both")) == {rpc.port, web.port}
    cluster.drain("p-both", web.host, web.port)
    assert listed(cluster, "p-both") == {}


def test_only_dubbo_consumers_may_have_port_0(cluster):
    consumer = {"serviceName": "consumers:p.Shop::", "ip": IP, "port": 0}
    assert call(cluster, "POST", "ns/instance", **consumer).ok
    assert call(cluster, "PUT", "ns/instance/beat", **consumer).json()["code"] == 10_200
    assert call(cluster, "DELETE", "ns/instance", **consumer).ok
    with Connection(cluster.hosts[0]) as client:
        assert client.register(consumer["serviceName"], ip=IP, port=0)["success"]
        assert client.register("p-zero", ip=IP, port=0)["errorCode"] == 400


def test_a_token_publishes_the_dubbo_records_of_its_applications_and_nothing_else(cluster):
    grant = ["--read-config", "nacos/public/"]
    own = cluster.token("p-dubbo", "register", "--ns", "p-own", *grant)
    reader = cluster.token("p-reader", "read", *grant)
    revision = hashlib.md5(b"").hexdigest()
    definition = json.dumps({"parameters": {"application": "p-own"}})

    for token, group, data_id, content, status in [
        (ADMIN_TOKEN, "mapping", "p.Shared", "p-foreign", 200),
        (ADMIN_TOKEN, "mapping", "p.properties", "a=1", 200),
        (own, "mapping", "p.Shared", "p-own", 403),
        (own, "mapping", "p.Shared", "p-foreign,p-third", 403),
        (own, "mapping", "p.Shared", "p-foreign,p-own", 200),
        (own, "mapping", "p.Shared", None, 403),
        (own, "mapping", "p.properties", "a=1,p-own", 403),
        (reader, "mapping", "p.New", "p-own", 403),
        (own, "mapping", "p.New", "p-own", 200),
        (own, "mapping-p.New", "p-own", "1798427464318", 200),
        (own, "mapping-p.New", "p-foreign", "1798427464318", 403),
        (own, "mapping-p.New", "p-own", "a=1", 403),
        (own, "dubbo", "p.New:::provider:p-own", definition, 200),
        (own, "dubbo", "p.New:1.0:g:consumer:p-own", '{"application":"p-own"}', 200),
        (own, "dubbo", "p.New:::provider:p-foreign", definition, 403),
        (own, "dubbo", "p.New::.condition-router", definition, 403),
        (own, "dubbo", "dubbo.properties", definition, 403),
        (own, revision, "p-own", '{"app":"p-own"}', 200),
        (own, revision, "p-own", None, 200),
        (own, revision, "p-foreign", '{"app":"p-foreign"}', 403),
        (own, "DEFAULT_GROUP", "p-own", '{"app":"p-own"}', 403),
    ]:
        fields = {"group": group, "dataId": data_id, "content": content}
        response = call(cluster, "POST" if content else "DELETE", "cs/configs", token, **fields)
        assert response.status_code == status, (fields, response.text)


def test_a_group_lists_the_configurations_that_the_token_may_read(cluster):
    for key in ["p-list/b", "p-list/a", "p-list/a/nested", "p-list2/c"]:
        cluster.ctl("config", "set", f"nacos/public/{key}", key)
    narrow = cluster.token("p-list", "read", "--read-config", "nacos/public/p-list/b*")

    def page(token=ADMIN_TOKEN, **fields):
        body = call(cluster, "GET", "cs/configs", token, search="accurate", dataId="", group="p-list", **fields).json()
        return body["totalCount"], [(item["dataId"], item["content"]) for item in body["pageItems"]]

    assert page(pageNo=1, pageSize=2**31 - 1) == (2, [("a", "p-list/a"), ("b", "p-list/b")])
    assert page(pageNo=2, pageSize=1) == (2, [("b", "p-list/b")])
    assert page(narrow) == (1, [("b", "p-list/b")])
    assert page(tenant="other") == (0, [])
    assert call(cluster, "GET", "cs/configs", search="blur", group="p-*").status_code == 501


def test_a_login_returns_a_ticket_for_nacos_only_that_ends_with_its_token(cluster):
    token = cluster.token("p-login", "register", "--ns", "p-login")
    ticket = call(cluster, "POST", "auth/login", "", password=token).json()["accessToken"]
    assert re.fullmatch(r"kgl_[\w.-]+", ticket)

    assert register(cluster, "p-login", 81, token=ticket, member=2).ok
    assert register(cluster, "p-login", 81, token="", headers={"Authorization": f"Bearer {ticket}"}).ok
    assert register(cluster, "p-foreign", 81, token=ticket).status_code == 403
    assert register(cluster, "p-login", 81, token=ticket[:-4]).status_code == 403
    assert call(cluster, "POST", "auth/login", "", password=ticket).status_code == 403
    url = f"{cluster.urls[0]}/api/upstream/node/list"
    assert requests.get(url, headers={"X-API-Token": ticket}, timeout=TIMEOUT_SECONDS).status_code == 401

    cluster.ctl("token", "revoke", "p-login")
    eventually(lambda: register(cluster, "p-login", 81, token=ticket).status_code, 403)


def test_rejected_clients_are_logged_and_listed_with_a_remedy(tmp_path):
    with AdapterCluster(tmp_path, "--register-weight-max=1000", size=1) as cluster:

        def problems():
            found = cluster.call("cluster/problems")["problems"]
            return {it["name"]: json.dumps(it) for it in found if it["code"] == "client_rejected"}

        token = cluster.token("apps", "register")
        assert register(cluster, "web", 81, weight=10, token=token).ok
        assert call(cluster, "GET", "cs/configs", dataId="missing").status_code == 404
        assert problems() == {}

        with Connection(cluster.hosts[0], token) as client:
            for _ in range(5):
                assert client.register("web", ip=IP, port=81, weight=200)["errorCode"] == 403
        assert call(cluster, "GET", "ns/instance/list", "", serviceName="web").status_code == 403

        assert re.search("127.0.0.1.*register_weight_max.*raise the limit", problems()["apps"])
        assert "anonymous_networks" in problems()["-"]
        eventually(lambda: cluster.log_tail("member-0").count("discovery client at 127.0.0.1"), 2)


@pytest.mark.parametrize(("networks", "status"), [("127.0.0.0/24", 200), ("127.0.0.9/32", 403)])
def test_clients_without_credentials_get_a_tokens_rights_from_listed_networks(tmp_path, networks, status):
    with AdapterCluster(tmp_path, "--anonymous-token-name=apps", f"--anonymous-networks={networks}", size=1) as cluster:

        def attempt(service="web", token="", headers=None):
            return register(cluster, service, 81, token=token, headers=headers).status_code

        def get(path):
            return requests.get(cluster.urls[0] + path, timeout=TIMEOUT_SECONDS).status_code

        assert attempt() == 403
        cluster.token("apps", "register", "--ns", "web")
        assert attempt() == attempt(headers={RELAYED: "127.0.0.9"}) == get("/v1/health/service/web") == status
        with Connection(cluster.hosts[0], "") as client:
            assert client.register("web", ip=IP, port=82)["success"] == (status == 200)

        assert attempt("other") == attempt(token="wrong") == 403
        for headers in [{RELAYED: "127.0.1.1"}, {"Origin": "null"}, {"User-Agent": "Mozilla/5.0"}]:
            assert attempt(headers=headers) == 403
        assert get("/api/upstream/node/list") == 401
        assert "kgl_" not in call(cluster, "POST", "auth/login", "").text

        cluster.ctl("token", "revoke", "apps")
        assert attempt() == 403


@pytest.mark.parametrize("flag", ["--anonymous-token-name=apps", "--anonymous-networks=127.0.0.0/8"])
def test_anonymous_access_needs_both_settings(flag):
    command = [KENGER, "serve", "--check", f"--token={ADMIN_TOKEN}", flag]
    result = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    assert (result.returncode, "set both" in result.stderr) == (64, True)


def test_a_provider_that_ended_while_its_member_was_down_is_removed_before_its_lease_ends(tmp_path):
    with AdapterCluster(tmp_path, size=1) as cluster:
        alive = cluster.service("v1")
        with Connection(cluster.hosts[0]) as client:
            assert client.register("firewalled", ip=new_host(), port=81)["success"]
            assert client.register("web", ip=alive.host, port=alive.port)["success"]
            assert client.register("web", ip=new_host(), port=81)["success"]
            cluster.kill_member(0)
        cluster.start()

        eventually(lambda: len(cluster.nodes("web")), 1)
        assert listed(cluster, "web", "healthy") == {alive.port: True}
        assert listed(cluster, "firewalled", "healthy") == {81: True}


def test_a_request_for_a_beta_or_a_tag_leaves_the_live_configuration(cluster):
    name = {"dataId": "p-live", "group": "g"}
    assert call(cluster, "POST", "cs/configs", **name, content="live", tag="", beta="false", appName="a", desc="b").ok
    for option in ["beta", "tag", "grayName", "delType", "import", "export"]:
        for method in ["DELETE", "POST", "GET"]:
            response = call(cluster, method, "cs/configs", **name, content="other", **{option: "true"})
            assert (response.status_code, f'"{option}"' in response.text) == (501, True)
    assert call(cluster, "DELETE", "cs/config", api="v2", **name, tag="a").status_code == 501
    assert call(cluster, "POST", "cs/configs", headers={"betaIps": IP}, **name, content="other").status_code == 501

    with Connection(cluster.hosts[0]) as client:
        assert client.call("ConfigRemoveRequest", **name, tag="a")["errorCode"] == 501
        assert not client.call("ConfigPublishRequest", **name, content="b", additionMap={"betaIps": IP})["success"]
        assert client.call("ConfigQueryRequest", **name, tag="")["content"] == "live"


def test_a_drain_outlasts_a_closed_connection_but_not_a_closed_port(cluster):
    drained, zero, serving = providers = [cluster.service("v1") for _ in range(3)]

    def register_all(client):
        for provider in providers:
            assert client.register("p-drain", ip=provider.host, port=provider.port)["success"]

    with Connection(cluster.hosts[0]) as client:
        register_all(client)
        cluster.drain("p-drain", drained.host, drained.port)
        cluster.ctl("node", "weight", "p-drain", zero.address, "0")
    eventually(lambda: serving.address not in cluster.nodes("p-drain"))

    with Connection(cluster.hosts[1]) as client:
        register_all(client)
        assert list(listed(cluster, "p-drain")) == [serving.port]
    drained.close()
    eventually(lambda: drained.address not in cluster.nodes("p-drain"))

    with Connection(cluster.hosts[2]) as client:
        register_all(client)
        assert set(listed(cluster, "p-drain")) == {drained.port, serving.port}


def test_a_member_that_stops_or_closes_a_connection_deregisters_nothing(own_cluster):
    cluster = own_cluster
    token = cluster.token("leaving", "admin")
    hosts = cluster.hosts
    with Connection(hosts[0], token) as closed, Connection(hosts[2]) as stopped, Connection(hosts[0]) as leaving:
        for port, client in enumerate([closed, stopped, leaving], 81):
            assert client.register("p-stop", ip=IP, port=port)["success"]
        cluster.ctl("token", "revoke", "leaving")
        cluster.stop_member(2)

    # The client that has disconnected shows when the others would have been deregistered.
    eventually(lambda: f"{IP}:83" not in cluster.nodes("p-stop"))
    assert set(cluster.nodes("p-stop")) == {f"{IP}:81", f"{IP}:82"}


def test_no_registration_changes_the_ratio_that_an_operator_has_set(cluster):
    def set_weight(weight):
        return cluster.ctl("node", "weight", "p-ratio", f"{IP}:81", weight)

    def restart_around(change):
        call(cluster, "DELETE", "ns/instance", serviceName="p-ratio", ip=IP, port=81)
        change()
        for port in [82, 81]:
            register(cluster, "p-ratio", port, weight=100)

    for port in [81, 82]:
        register(cluster, "p-ratio", port, weight=100)
    assert "gets 0.9% of the traffic" in set_weight("90")
    assert "gets 33.3% of the traffic" in set_weight("5000")
    restart_around(lambda: register(cluster, "p-ratio", 83, weight=1_000))
    assert node_weights(cluster, "p-ratio") == [5_000, 10_000, 10_000]

    set_weight("default")
    eventually(lambda: node_weights(cluster, "p-ratio"), [1_000, 1_000, 10_000])
    set_weight("2000")
    restart_around(lambda: call(cluster, "DELETE", "ns/instance", serviceName="p-ratio", ip=IP, port=83))
    register(cluster, "p-ratio", 84, weight=50)
    assert node_weights(cluster, "p-ratio") == [2_000, 1_000, 500]


def test_health_urls_need_no_token_and_readiness_needs_a_leader(cluster, tmp_path):
    assert call(cluster, "GET", "console/health/readiness", "").text == "OK"
    assert call(cluster, "GET", "console/health/liveness", "", api="v2").json()["code"] == 0
    assert call(cluster, "GET", "health", "", api="actuator").json() == {"status": "UP"}
    assert call(cluster, "GET", "console/server/state", "").json()["standalone_mode"] == "cluster"

    with closing(AdapterCluster(tmp_path)) as alone:
        alone.start_member(0)
        eventually(lambda: call(alone, "GET", "console/health/liveness", "").text, "OK")
        assert call(alone, "GET", "console/health/readiness", "").status_code == 503


def test_a_service_has_metadata_and_a_protection_threshold(cluster):
    token = cluster.token("p-service", "register", "--ns", "p-service", "--read-config", "nacos/")

    def service(method, name="p-service", token=token, **fields):
        return call(cluster, method, "ns/service", token, serviceName=name, **fields)

    assert [service(method).status_code for method in ["GET", "PUT", "DELETE"]] == [400] * 3
    assert service("POST", "p-not-own").status_code == 403
    assert service("POST", "p-not-own", ADMIN_TOKEN).ok
    assert service("POST", selector='{"type":"label","expression":"a"}').status_code == 501
    assert service("POST", protectThreshold=0.3, metadata="a=b", selector='{"type":"none"}').text == "ok"
    assert service("POST").status_code == 400
    assert service("GET").json().items() >= {"protectThreshold": 0.3, "metadata": {"a": "b"}}.items()
    assert call(cluster, "GET", "ns/service/list", token).json()["doms"] == ["p-service"]

    for port in [81, 82]:
        register(cluster, "p-service", port, healthy=port == 81)
    assert listed(cluster, "p-service", "healthy") == {81: True, 82: False}
    assert service("PUT", protectThreshold=0.5).ok
    assert listed(cluster, "p-service", "healthy") == {81: True, 82: True}

    for port in [81, 82]:
        assert service("DELETE").status_code == 400
        call(cluster, "DELETE", "ns/instance", serviceName="p-service", ip=IP, port=port)
    assert (service("DELETE").text, service("GET").status_code) == ("ok", 400)


def test_version_2_has_the_operations_of_version_1(cluster):
    def v2(method, path, code=0, **fields):
        body = call(cluster, method, path, api="v2", namespaceId="p-v2", **fields).json()
        assert body["code"] == code, body
        return body["data"]

    instance = {"serviceName": "web", "ip": IP, "port": 81, "clusterName": "a"}
    assert v2("POST", "ns/instance", **instance) == v2("PUT", "ns/instance", **instance, weight=2) == "ok"
    assert v2("GET", "ns/instance", **instance)["weight"] == 2
    assert [len(v2("GET", "ns/instance/list", serviceName="web", clusterName=name)["hosts"]) for name in "ab"] == [1, 0]
    assert v2("GET", "ns/service/list") == {"count": 1, "services": ["web"]}
    assert list(v2("GET", "ns/service", serviceName="web")["clusterMap"]) == ["a"]
    v2("DELETE", "ns/instance", **instance)
    v2("GET", "ns/instance", 21_003, **instance)

    name = {"dataId": "a", "group": "g"}
    assert v2("POST", "cs/config", **name, content="text") is True
    assert v2("GET", "cs/config", **name) == call(cluster, "GET", "cs/configs", tenant="p-v2", **name).text == "text"
    v2("DELETE", "cs/config", 10_001, token="wrong", **name)
    assert v2("DELETE", "cs/config", **name) is True
    v2("GET", "cs/config", 20_004, **name)
