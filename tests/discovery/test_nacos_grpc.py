"""nacos-sdk-python 3.x, which uses gRPC."""

import os
import queue
import signal
import sys
import time
from pathlib import Path

import pytest
from launcher import ADMIN_TOKEN, eventually
from nacos_clients import grpc_client
from v2.nacos import (
    BatchRegisterInstanceParam,
    ConfigParam,
    DeregisterInstanceParam,
    GetServiceParam,
    ListServiceParam,
    NacosException,
    RegisterInstanceParam,
    SubscribeServiceParam,
)


def instance(service, port, **fields):
    return RegisterInstanceParam(service_name=service, ip="127.0.0.2", port=port, **fields)


def subscribe(client, service):
    """Returns a function that returns the weights of the last push, by port."""
    pushes = [None]

    async def on_push(instances):
        pushes.append({it.port: it.weight for it in instances})

    client.subscribe(SubscribeServiceParam(service_name=service, subscribe_callback=on_push))
    return lambda: pushes[-1]


def statuses(cluster, namespace):
    return [node["status"] for node in cluster.nodes(namespace).values()]


def test_a_subscriber_on_another_member_follows_weights_splits_and_draining(cluster, tmp_path):
    with (
        grpc_client(cluster.apis[:1], ADMIN_TOKEN, tmp_path / "a") as provider,
        grpc_client(cluster.apis[1:2], ADMIN_TOKEN, tmp_path / "b") as consumer,
    ):
        pushed = subscribe(consumer, "g-push")
        provider.register_instance(instance("g-push", 81, metadata={"version": "v1"}))
        eventually(pushed, {81: 1})
        provider.register_instance(instance("g-push", 82, weight=0.25, metadata={"version": "v2"}))
        eventually(pushed, {81: 4, 82: 1})
        assert "g-push" in consumer.list_services(ListServiceParam(page_size=1_000)).services

        cluster.ctl("split", "set", "g-push", "v1=90", "v2=10")
        eventually(pushed, {81: 90, 82: 10})
        cluster.ctl("split", "set", "g-push", "v1=100")
        eventually(pushed, {81: 100})
        cluster.ctl("split", "clear", "g-push")
        cluster.ctl("node", "drain", "g-push", "127.0.0.2:81")
        eventually(pushed, {82: 1})

        provider.register_instance(instance("g-push", 81))
        provider.deregister_instance(DeregisterInstanceParam(service_name="g-push", ip="127.0.0.2", port=82))
        eventually(pushed, {81: 1})


def test_a_batch_replaces_the_last_one_and_a_persistent_instance_outlives_its_client(cluster, tmp_path):
    database = cluster.service("v1")
    with grpc_client(cluster.apis, ADMIN_TOKEN, tmp_path) as client:
        for ports in [(81, 82), (82, 83)]:
            batch = [instance("g-batch", port) for port in ports]
            client.batch_register_instances(BatchRegisterInstanceParam(service_name="g-batch", instances=batch))
        hosts = client.get_service(GetServiceParam(service_name="g-batch")).hosts
        assert [host.port for host in hosts] == [82, 83]

        persistent = RegisterInstanceParam(
            service_name="g-batch", ip=database.host, port=database.port, ephemeral=False
        )
        client.register_instance(persistent)

    eventually(lambda: list(cluster.nodes("g-batch")), [database.address])


def test_a_stopped_client_is_deregistered_until_it_continues_and_a_killed_one_for_good(cluster, tmp_path):
    program = Path(__file__).with_name("nacos_clients.py")
    arguments = [cluster.apis[0], ADMIN_TOKEN, tmp_path, "g-stop", "127.0.0.2", "81"]
    client = cluster.spawn("g-stop", sys.executable, "-B", program, *arguments, env=os.environ)
    eventually(lambda: "registered" in cluster.log_tail("g-stop").splitlines())
    assert statuses(cluster, "g-stop") == ["online"]

    client.send_signal(signal.SIGSTOP)
    eventually(lambda: statuses(cluster, "g-stop") != ["online"])
    assert statuses(cluster, "g-stop") == []
    client.send_signal(signal.SIGCONT)
    eventually(lambda: statuses(cluster, "g-stop"), ["online"])

    client.kill()
    # An expiry would show as offline first.
    eventually(lambda: statuses(cluster, "g-stop") != ["online"])
    assert statuses(cluster, "g-stop") == []


def test_an_instance_stays_online_until_the_clients_timer_registers_it_again(own_cluster, tmp_path):
    cluster = own_cluster
    follower = (cluster.leader() + 1) % 3

    def node():
        return cluster.nodes("web")["127.0.0.2:81"]

    with grpc_client([cluster.apis[follower]], ADMIN_TOKEN, tmp_path) as client:
        client.register_instance(instance("web", 81))
        before = node()

        # The timer fires every 30 seconds. The first time, the client has no connection.
        time.sleep(20)
        cluster.kill_member(follower)
        time.sleep(12)
        cluster.start_member(follower)

        eventually(lambda: node()["mod_revision"] > before["mod_revision"])
        assert node()["status"] == "online"


def test_a_drain_outlasts_a_restart_of_the_member(own_cluster, tmp_path):
    cluster = own_cluster

    def node():
        return cluster.nodes("web")["127.0.0.2:81"]

    with grpc_client(cluster.apis[2:], ADMIN_TOKEN, tmp_path) as client:
        client.register_instance(instance("web", 81))
        cluster.call("upstream/node/drain", {"ns": "web", "host": "127.0.0.2", "port": 81})
        drained = node()

        cluster.kill_member(2)
        cluster.start_member(2)
        eventually(lambda: node()["mod_revision"] > drained["mod_revision"] and node()["status"] == "online")
        assert (node()["id"], node()["draining_weight"]) == (drained["id"], 100)


def test_configuration_is_published_read_pushed_and_removed(cluster, tmp_path):
    name = {"data_id": "g.properties", "group": "G"}
    updates = queue.Queue()

    async def on_change(_tenant, _group, _data_id, content):
        updates.put(content)

    with (
        grpc_client(cluster.apis[:1], ADMIN_TOKEN, tmp_path / "a", "test", config=True) as writer,
        grpc_client(cluster.apis[2:], ADMIN_TOKEN, tmp_path / "b", "test", config=True) as reader,
    ):
        assert reader.get_config(ConfigParam(**name)) == ""
        reader.add_listener(*name.values(), on_change)
        for content in ["a=1", "a=二"]:
            assert writer.publish_config(ConfigParam(**name, content=content, type="properties"))
            assert updates.get(timeout=60) == content
        assert cluster.ctl("config", "get", "nacos/test/G/g.properties").strip() == "a=二"

        with pytest.raises(NacosException, match="casMd5"):
            writer.publish_config(ConfigParam(**name, content="a=3", cas_md5="0"))
        assert writer.remove_config(ConfigParam(**name))
        assert reader.get_config(ConfigParam(**name)) == ""


def test_a_token_limits_a_connection_until_it_is_revoked(cluster, tmp_path):
    with grpc_client(cluster.apis, None, tmp_path) as anonymous, pytest.raises(NacosException, match="as its password"):
        anonymous.list_services(ListServiceParam())

    token = cluster.token("g-scoped", "register", "--ns", "g-own")
    with grpc_client(cluster.apis, token, tmp_path) as client:
        with pytest.raises(NacosException, match="not valid for the namespace"):
            subscribe(client, "g-foreign")
        client.register_instance(instance("g-own", 81))
        assert client.list_services(ListServiceParam()).services == ["g-own"]

        cluster.ctl("token", "revoke", "g-scoped")
        eventually(lambda: statuses(cluster, "g-own") != ["online"])
