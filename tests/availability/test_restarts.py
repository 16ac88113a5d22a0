"""A node that is back gets its requests before the registry hears from it."""

import json

import pytest
import registrars
from deployment import Deployment, get
from launcher import eventually


def interrupt(server, gateway):
    server.close()
    assert get(gateway) is None
    server.open()


def assert_served_by(name, gateway):
    assert [get(gateway) for _ in range(40)] == [name] * 40


@pytest.mark.parametrize("registry", ["running", "down", "hung"])
def test_the_first_request_after_a_closed_port_is_served(tmp_path, registry):
    with Deployment(tmp_path) as deployment:
        server = deployment.server("shop")
        deployment.register("shop", server.host)
        gateway = deployment.start_gateway("shop")["shop"]

        if registry == "down":
            deployment.kill_member(0)
        if registry == "hung":
            deployment.hang_file.touch()
            deployment.enter_context(registrars.long_ttl(deployment, "shop", server.host))
        interrupt(server, gateway)
        assert_served_by("shop", gateway)


def test_the_original_client_may_register_before_it_listens(tmp_path):
    with Deployment(tmp_path) as deployment:
        server = deployment.server("shop")
        deployment.register("shop", server.host, weight=1)
        gateway = deployment.start_gateway("shop")["shop"]

        with registrars.original_kengerkit(deployment, "shop", server.host):
            eventually(lambda: deployment.call("upstream/node/list")[0]["weight"], 100)
            interrupt(server, gateway)
            assert_served_by("shop", gateway)


def test_a_service_that_has_restarted_without_a_quorum_keeps_serving_when_the_members_return(tmp_path):
    with Deployment(tmp_path, size=3) as deployment:
        server = deployment.server("shop")
        deployment.register("shop", server.host)
        gateway = deployment.start_gateway("shop")["shop"]

        deployment.kill_member(1)
        deployment.kill_member(2)
        interrupt(server, gateway)
        eventually(lambda: get(gateway), "shop")

        deployment.start()
        for _ in range(10):
            eventually(lambda: json.loads(deployment.ctl("gateway", "list", "-o", "json")))
            assert_served_by("shop", gateway)


def test_a_restarted_node_replaces_a_sick_one_while_the_registry_is_down(tmp_path):
    with Deployment(tmp_path) as deployment:
        restarted = deployment.server("restarted")
        sick = deployment.server("sick")
        for server in [restarted, sick]:
            deployment.register("shop", server.host)
        gateway = deployment.start_gateway("shop")["shop"]

        deployment.kill_member(0)
        restarted.close()
        sick.is_sick = True
        eventually(lambda: set(deployment.check_statuses("shop")), {None, 500})

        restarted.open()
        eventually(lambda: {get(gateway) for _ in range(40)}, {"restarted"}, timeout_seconds=30)
