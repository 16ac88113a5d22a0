"""The system's resolver, with a name server that fails."""

import pytest
from deployment import Deployment, get
from launcher import eventually
from servers import NameServer

DOCKER_NAME_SERVER = "127.0.0.11"


def start_shop(deployment, name):
    server = deployment.server("shop", keeps_alive=False)
    deployment.name_server.records[name] = server.host
    deployment.register("shop", name)
    return server, deployment.start_gateway("shop")["shop"]


def is_reported(deployment):
    return f"the name server ({deployment.name_server.host})" in str(deployment.call("cluster/problems"))


@pytest.mark.parametrize("fault", NameServer.FAULTS)
def test_a_service_keeps_serving_and_a_problem_names_the_resolver(tmp_path, fault):
    with Deployment(tmp_path) as deployment:
        server, gateway = start_shop(deployment, "shop.test")

        def serves_and_is_reported():
            assert get(gateway) == "shop"
            return is_reported(deployment)

        deployment.name_server.fault = fault
        eventually(serves_and_is_reported)

        server.close()
        assert get(gateway) is None
        server.open()
        assert get(gateway) == "shop"

        deployment.name_server.fault = None
        eventually(serves_and_is_reported, False)


def test_a_removed_name_loses_its_address_although_that_still_responds(tmp_path):
    with Deployment(tmp_path) as deployment:
        _, gateway = start_shop(deployment, "shop.test")
        deployment.name_server.records.clear()

        eventually(lambda: deployment.check_statuses("shop"), [None])
        assert get(gateway) is None
        assert not is_reported(deployment)


@pytest.mark.parametrize("fault", ["servfail", "silent"])
def test_the_address_of_a_stopped_container_gets_nothing_although_its_name_only_fails(tmp_path, fault):
    with Deployment(tmp_path, name_server=DOCKER_NAME_SERVER) as deployment:
        server, gateway = start_shop(deployment, "shop")
        server.close()
        deployment.name_server.fault = fault
        eventually(lambda: deployment.check_statuses("shop"), [None])

        server.name = "stranger"
        server.open()
        eventually(lambda: deployment.check_statuses("shop"), [200])
        assert get(gateway) is None

        server.name = "shop"
        deployment.name_server.fault = None
        eventually(lambda: get(gateway), "shop", timeout_seconds=30)
