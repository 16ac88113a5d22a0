"""What needs a dedicated engine: its restart, and several machines with an agent each."""

import time

import pytest
from cloud import Cloud
from launcher import eventually
from stack import key_and_certificate

#: Longer than a node's TTL.
ENGINE_OUTAGE_SECONDS = 40


@pytest.fixture
def cloud(current_compose):
    with Cloud() as cloud:
        yield cloud


@pytest.fixture
def first(cloud):
    machine = cloud.add_machine(1)
    machine.sh("docker compose up -d --scale=demo-v1=0 --scale=demo-v2=0")
    (machine.clone / "shop.pem").write_text(key_and_certificate("shop.test"))
    machine.kenger("ctl cert add - < shop.pem")
    machine.edit_shop("v1", restart="always")
    machine.sh("cd shop; docker compose up -d")
    eventually(machine.visit, "v1")
    return machine


def expect_nodes(*machines):
    """Waits until the nodes are the current runs of these machines' containers."""
    inspect = "docker ps -qf label=kenger.ns | xargs docker inspect --format={{.State.StartedAt}}"
    runs = sorted((started, "online") for machine in machines for started in machine.sh(inspect).split())

    def nodes():
        return sorted((node["metadata"]["container-started"], node["status"]) for node in machines[0].listed("node"))

    eventually(lambda: machines[0].kenger("ctl node list || true"))
    eventually(nodes, runs)


def parts(machine):
    tokens = [token for token in machine.listed("token") if (token["source"], token["status"]) == ("issued", "active")]
    return len(machine.listed("member")), len(machine.listed("gateway")), len(tokens)


def test_a_restart_of_the_engine_ends_in_the_right_nodes(first):
    first.sh("cd shop; docker compose up -d --scale=web=3; docker update --restart=no shop-web-3")
    expect_nodes(first)
    first.stop_engine()
    first.start_engine(live_restore=True)
    assert len(first.sh("docker ps -qf label=kenger.ns").split()) == 2
    expect_nodes(first)
    eventually(first.visit, "v1")

    # Now the containers keep running, without Docker's DNS. The agent's mount of the socket goes stale.
    first.stop_engine()
    for _ in range(ENGINE_OUTAGE_SECONDS):
        assert first.visit() == "v1"
        time.sleep(1)
    first.start_engine(live_restore=True)
    first.sh("cd shop; docker compose up -d --scale=web=3; docker stop shop-web-1")
    expect_nodes(first)
    eventually(first.visit, "v1")


def test_machines_behind_nat_join_release_and_retire(cloud, first):
    second, third = cloud.add_machine(2), cloud.add_machine(3)
    first.open()
    for machine in [second, third]:
        machine.open(first.kenger("compose invite"))
        eventually(machine.visit, "v1")
    first.sh("docker compose rm --stop --force member-2 member-3")
    assert {member["api"] for member in first.listed("member")} == {f"192.0.2.{n}:5000" for n in [1, 2, 3]}

    second.edit_shop("v1")
    second.sh("cd shop; docker compose up -d")
    expect_nodes(first, second)
    first.kenger("ctl policy set shop --steps=50,100 --step-time=2s --bake-time=4s")
    for machine, outcome in [(first, f"run this command on {second.public}"), (second, "done"), (first, "removing")]:
        machine.edit_shop("v2")
        assert outcome in machine.sh("cd shop; ../kenger-release web")
    expect_nodes(first, second)
    assert third.visit() == "v2"

    assert "this machine" in first.kenger(f"compose retire {first.public} --yes", code=64)
    assert "still runs" in second.kenger(f"compose retire {first.public} --yes", code=73)
    eventually(lambda: parts(second), (3, 3, 6))

    first.sh("docker ps --quiet | xargs docker kill")
    eventually(lambda: "is retired" in second.kenger(f"compose retire {first.public} --yes || true"))
    eventually(lambda: parts(second), (2, 2, 4))
    expect_nodes(second)

    first.sh("docker compose down --volumes")
    first.open(second.kenger("compose invite"))
    eventually(first.visit, "v2")
    first.kenger(f"compose retire {third.public} --yes --force")
    eventually(lambda: parts(second), (2, 2, 4))
