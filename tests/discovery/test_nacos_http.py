"""nacos-sdk-python 1.x, which uses HTTP v1."""

import hashlib
import json
import queue
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import nacos
import pytest
import requests
from launcher import ADMIN_TOKEN, eventually, new_host
from nacos_clients import http_client


@pytest.fixture
def client(cluster, tmp_path):
    return http_client(cluster.apis, ADMIN_TOKEN, tmp_path)


def hosts(client, service, **options):
    return {host["port"]: host for host in client.list_naming_instance(service, **options)["hosts"]}


def call(cluster, method, path, token=ADMIN_TOKEN, **fields):
    url = f"http://{cluster.apis[1]}/nacos/v1/{path}"
    return requests.request(method, url, params={"accessToken": token}, data=fields, timeout=60)


def test_an_instance_is_registered_changed_and_removed(cluster, client):
    metadata = {"version": "v1", "methods": "x" * 2_000}
    assert client.add_naming_instance("h-life", "127.0.0.2", 81, weight=0.5, metadata=metadata)
    assert client.add_naming_instance("h-life", "127.0.0.2", 82, cluster_name="east")

    first = hosts(client, "h-life")[81]
    assert (first["weight"], first["metadata"], first["clusterName"]) == (1, metadata, "DEFAULT")
    assert list(hosts(client, "h-life", clusters="east")) == [82]
    assert client.get_naming_instance("h-life", "127.0.0.2", 81)["weight"] == 0.5
    nodes = cluster.nodes("h-life")
    assert (nodes["127.0.0.2:81"]["weight"], nodes["127.0.0.2:82"]["zone"]) == (50, "east")

    assert client.modify_naming_instance("h-life", "127.0.0.2", 81, enable=False)
    assert list(hosts(client, "h-life")) == [82]
    assert "not serving" in cluster.ctl("node", "list", "h-life")
    assert client.modify_naming_instance("h-life", "127.0.0.2", 81, enable=True)
    assert hosts(client, "h-life")[81] == first

    assert client.remove_naming_instance("h-life", "127.0.0.2", 81)
    assert list(hosts(client, "h-life")) == [82]


def test_a_heartbeat_changes_nothing_and_brings_an_expired_instance_back(cluster, client):
    # The registry forgets an expired node whose address another namespace uses.
    ip = new_host()
    metadata = {"version": "v1", "preserved.heart.beat.timeout": "2000"}
    client.add_naming_instance("h-beat", ip, 81, weight=3, metadata=metadata)
    eventually(lambda: [host["healthy"] for host in hosts(client, "h-beat").values()], [False])
    eventually(lambda: hosts(client, "h-beat"), {})

    assert client.send_heartbeat("h-beat", ip, 81)["code"] == 10200
    host = hosts(client, "h-beat")[81]
    assert (host["weight"], host["metadata"]) == (3, metadata)

    light = call(cluster, "PUT", "ns/instance/beat", serviceName="DEFAULT_GROUP@@h-beat", ip=ip, port=82)
    assert light.json()["code"] == 20404
    client.send_heartbeat("h-beat", ip, 82)
    assert hosts(client, "h-beat")[82]["healthy"]


def test_the_node_client_sends_its_password_and_numbers_as_text(cluster):
    beat = json.dumps({"ip": "127.0.0.2", "port": "81", "weight": "2"})
    assert call(cluster, "PUT", "ns/instance/beat", token="", password=ADMIN_TOKEN, serviceName="h-node", beat=beat).ok
    assert cluster.nodes("h-node")["127.0.0.2:81"]["weight"] == 200


def test_groups_tenants_and_foreign_names_stay_apart(cluster, client, tmp_path):
    tenant = "0b5a3b0e-51c9-4f2c-9d0a-6f1f0c9f1d01"
    other = http_client(cluster.apis, ADMIN_TOKEN, tmp_path, namespace=tenant)
    name = "providers:com.example.订单Service:1.0:"
    client.add_naming_instance(name, "127.0.0.2", 81, group_name="H")
    other.add_naming_instance(name, "127.0.0.2", 82, group_name="H")
    client.add_naming_instance("h-dot", "127.0.0.2", 83, group_name="H")
    client.add_naming_instance("h-dot.H", "127.0.0.2", 84)

    assert list(hosts(client, name, group_name="H")) == [81]
    assert list(hosts(other, name, group_name="H")) == [82]
    assert list(hosts(client, name)) == []
    assert list(hosts(client, "h-dot", group_name="H")) == [83]
    assert list(hosts(client, "h-dot.H")) == [84]
    listed = call(cluster, "GET", "ns/service/list", namespaceId=tenant, groupName="H", pageNo=1, pageSize=10)
    assert listed.json() == {"count": 1, "doms": [name]}


def test_a_persistent_instance_is_checked_and_never_expires(cluster, client):
    service = cluster.service("v1")
    client.add_naming_instance("h-db", service.host, service.port, ephemeral=False)
    client.add_naming_instance("h-db", service.host, 1, ephemeral=False)
    # It outlasts the others' time to live and the time until deletion.
    client.add_naming_instance("h-db", service.host, 2, metadata={"preserved.heart.beat.timeout": "12000"})

    def health():
        return {port: host["healthy"] for port, host in hosts(client, "h-db").items()}

    eventually(health, {service.port: True, 1: False})
    assert {node["status"] for node in cluster.nodes("h-db").values()} == {"online"}


def test_configuration_is_published_read_watched_and_removed(cluster, client, monkeypatch):
    # The client would fork this process, which has gRPC's threads, only to share a list between threads.
    monkeypatch.setattr(nacos.client, "Manager", lambda: SimpleNamespace(list=list))
    assert client.get_config("h.yaml", "G") is None
    assert client.publish_config("h.yaml", "G", "名字: a+b&c\n", config_type="yaml")
    assert client.get_config("h.yaml", "G") == "名字: a+b&c\n"

    updates = queue.Queue()

    def on_change(update):
        updates.put(update["content"])

    client.add_config_watcher("h.yaml", "G", on_change)
    cluster.call("config/update", {"key": "nacos/public/G/h.yaml", "value": "by: operator"})
    assert updates.get(timeout=60) == "by: operator"
    assert client.remove_config("h.yaml", "G")
    assert updates.get(timeout=60) is None
    client.remove_config_watcher("h.yaml", "G", on_change)

    actions = [(entry["action"], entry["actor"]["token"]) for entry in cluster.call("audit/list")["entries"]]
    assert "nacos" in dict(actions)


def test_a_listener_waits_for_its_own_configuration(cluster):
    call(cluster, "POST", "cs/configs", dataId="h-wait", group="G", content="1")
    listened = {"Listening-Configs": f"h-wait\2G\2{hashlib.md5(b'1').hexdigest()}\1"}

    def listen(timeout_ms):
        url = f"http://{cluster.apis[2]}/nacos/v1/cs/configs/listener?accessToken={ADMIN_TOKEN}"
        return requests.post(url, listened, headers={"Long-Pulling-Timeout": str(timeout_ms)}, timeout=90).text

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(listen, 60_000)
        call(cluster, "POST", "cs/configs", dataId="h-other", group="G", content="1")
        assert listen(1_500) == ""
        assert not waiting.done()

        assert (
            call(cluster, "POST", "cs/configs", dataId="h-wait", group="G", content="2", casMd5="0").status_code == 409
        )
        call(cluster, "POST", "cs/configs", dataId="h-wait", group="G", content="2")
        assert waiting.result() == "h-wait%02G%01"


def test_tokens_and_quotas_apply(cluster, tmp_path):
    token = cluster.token("h-scoped", "register", "--ns", "h-own", "--read-config", "nacos/public/H/")
    client = http_client(cluster.apis, token, tmp_path)
    assert client.add_naming_instance("h-own", "127.0.0.2", 81)
    assert client.get_config("none", "H") is None

    for denied in [
        lambda: client.add_naming_instance("h-foreign", "127.0.0.2", 81),
        lambda: client.list_naming_instance("h-foreign"),
        lambda: client.get_config("none", "G"),
        lambda: client.publish_config("none", "H", "x"),
    ]:
        with pytest.raises(nacos.NacosException, match="privilege"):
            denied()

    assert call(cluster, "POST", "auth/login", username="any", password="wrong").status_code == 403
    anonymous = call(cluster, "GET", "ns/instance/list", token="", serviceName="h-own")
    assert (anonymous.status_code, "as its password" in anonymous.text) == (403, True)


@pytest.mark.parametrize(
    ("method", "path", "fields", "status", "cause"),
    [
        ("POST", "ns/instance", {"serviceName": "h-bad", "ip": "127.0.0.2"}, 400, "port"),
        ("POST", "ns/instance", {"serviceName": "h-bad", "ip": "a b", "port": 1}, 400, "ip"),
        ("POST", "ns/instance", {"serviceName": "h-bad", "ip": "127.0.0.2", "port": 1, "weight": "NaN"}, 400, "weight"),
        ("POST", "ns/instance", {"serviceName": "h-bad", "ip": "127.0.0.2", "port": 1, "metadata": "{"}, 400, "JSON"),
        ("POST", "cs/configs", {"dataId": "../a", "content": "x"}, 400, "slash"),
        ("POST", "cs/configs", {"dataId": "a", "content": "x", "betaIps": "127.0.0.2"}, 501, "betaIps"),
        ("GET", "console/namespaces", {}, 501, "does not support"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_names_its_cause(cluster, method, path, fields, status, cause):
    response = call(cluster, method, path, **fields)
    assert (response.status_code, cause in response.text) == (status, True), response.text
    assert cluster.nodes("h-bad") == {}
