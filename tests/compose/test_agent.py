"""The label agent, between a scripted engine and a real member."""

import itertools
import os
import shutil
import time
from pathlib import Path

import pytest
from launcher import ADMIN_TOKEN, KENGER, Cluster, eventually, new_host
from scripted_engine import Application, Engine, Server


class Machine(Cluster):
    def __init__(self, directory, engine):
        super().__init__(directory, size=1)
        self.engine = engine
        self.markers = itertools.count()
        (directory / "token").write_text(ADMIN_TOKEN)

    def start_agent(self, address=None):
        flags = [
            f"--engine=tcp://{self.engine.host}:{self.engine.port}",
            f"--address={address or self.engine.application.host}",
            f"--endpoints={self.api}",
            f"--token-file={self.directory}/token",
            f"--data-dir={self.directory}/agent",
        ]
        self.agent = self.spawn("agent", KENGER, "compose", "agent", *flags)

    def stop_agent(self):
        self.agent.terminate()
        assert self.agent.wait() == 0

    def nodes(self):
        nodes = self.call("upstream/node/list")
        return {node["metadata"]["container"]: node for node in nodes if node["ns"] != "marker"}

    def expect(self, *names):
        eventually(lambda: set(self.nodes()), set(names))

    def problems(self):
        problems = self.call("cluster/problems")["problems"]
        return {problem["code"]: problem for problem in problems if problem["subject"] == "container"}

    def routes(self):
        return {route["name"]: route["spec"] for route in self.call("resource/list?kind=route")}

    def settle(self):
        """Waits until the agent has completed a pass after all earlier events."""
        for _ in range(2):
            host = f"marker-{next(self.markers)}.test"
            self.engine.run(host, ns="marker", route=host)
            eventually(lambda host=host: host in self.routes())


@pytest.fixture
def engine():
    with Server(Application) as application, Engine(application) as engine:
        yield engine


@pytest.fixture
def machine(tmp_path, engine):
    with Machine(tmp_path, engine) as machine:
        machine.start_agent()
        yield machine
        print(machine.log_tail("agent"))


def test_missed_events_are_made_up_for(machine, engine):
    stopped, removed = engine.run("stopped"), engine.run("removed")
    machine.expect("stopped", "removed")

    engine.loses_events = True
    engine.stop(stopped)
    engine.remove(removed)
    engine.run("new")
    machine.expect("new")


def test_later_events_of_a_container_do_not_read_its_image_again(machine, engine):
    web = engine.run("web")
    machine.expect("web")
    reads = engine.image_reads

    engine.stop(web)
    machine.expect()
    engine.containers[web]["State"].update(Status="running", StartedAt="evening")
    engine.emit(web, "start")
    machine.expect("web")
    assert engine.image_reads == reads


def test_a_restarted_agent_changes_only_the_nodes_of_containers_that_have_ended(machine, engine):
    engine.run("kept")
    gone, stuck = engine.run("gone"), engine.run("stuck")
    machine.ctl("node", "register", "shop", "127.0.0.1:1", "--static", "-m", "container=foreign,agent=other")
    machine.expect("kept", "gone", "stuck", "foreign")
    revision = machine.nodes()["kept"]["mod_revision"]

    machine.stop_agent()
    engine.remove(gone)
    engine.stuck.add(stuck)
    engine.images.clear()
    engine.run("new")
    machine.start_agent()
    machine.expect("kept", "new", "stuck", "foreign")
    assert machine.nodes()["kept"]["mod_revision"] == revision


def test_no_node_moves_to_an_address_that_does_not_work(machine, engine):
    engine.run("web")
    machine.expect("web")

    machine.stop_agent()
    machine.start_agent(address=new_host())
    eventually(lambda: "KENGER_ADDRESS" in str(machine.problems()))
    nodes = machine.call("upstream/node/list")
    assert [(node["host"], node["status"]) for node in nodes] == [(engine.application.host, "online")]


def test_an_unavailable_engine_is_not_an_empty_one(machine, engine):
    first = engine.run("first")
    machine.expect("first")

    engine.go_down()
    eventually(lambda: "engine_unavailable" in machine.problems())
    machine.stop_agent()
    heard = machine.nodes()["first"]["last_heartbeat"]
    machine.start_agent()
    eventually(lambda: machine.nodes()["first"]["last_heartbeat"] != heard)

    engine.stop(first)
    engine.run("second")
    engine.is_down = False
    machine.expect("second")
    eventually(machine.problems, {})


def test_the_registry_gets_what_it_has_missed_or_lost(machine, engine):
    first = engine.run("first")
    machine.expect("first")

    machine.kill_member(0)
    engine.stop(first)
    engine.run("second")
    machine.start()
    machine.expect("second")

    machine.kill_member(0)
    shutil.rmtree(machine.data_dir(0))
    machine.start()
    machine.expect("second")


def test_only_the_stop_signal_drains_and_only_until_the_container_has_survived_it(machine, engine):
    reloaded, stopped = engine.run("reloaded"), engine.run("stopped")
    machine.expect("reloaded", "stopped")
    before = machine.nodes()

    engine.emit(reloaded, "kill", signal="1")
    engine.emit(stopped, "kill", signal="15")
    eventually(lambda: machine.nodes()["stopped"]["weight"], 0)
    eventually(lambda: machine.nodes()["stopped"]["weight"], 100)
    assert machine.nodes()["reloaded"]["mod_revision"] == before["reloaded"]["mod_revision"]


def test_a_problem_names_its_container_and_affects_no_other(machine, engine):
    broken = {
        "container_label_invalid": engine.run("typo", prot="80"),
        "container_unreachable": engine.run("apart", network="other"),
        "container_not_ready": engine.run("failing", health="/broken", route="failing.test"),
        "container_not_registered": engine.run("orphan", image="deleted"),
    }
    engine.run("good")
    eventually(lambda: {code: problem["name"] for code, problem in machine.problems().items()}, broken)
    machine.expect("good")
    assert machine.routes() == {}

    for code, problem in machine.problems().items():
        assert engine.containers[broken[code]]["Name"][1:] in problem["text"]
        engine.stop(broken[code])
    eventually(machine.problems, {})


def test_a_container_in_maintenance_may_fail_its_check(machine, engine):
    machine.ctl("route", "set", "shop.test", "shop", "--maintenance")
    machine.settle()
    planned, other = engine.run("planned", health="/broken"), engine.run("other", ns="blog", health="/broken")

    def unready():
        problems = machine.call("cluster/problems")["problems"]
        return {problem["name"] for problem in problems if problem["code"] == "container_not_ready"}

    eventually(unready, {other})
    machine.ctl("route", "set", "shop.test", "shop", "--maintenance=off")
    machine.settle()
    eventually(unready, {planned, other})


def test_another_project_gets_a_namespace_only_for_the_same_routes(machine, engine):
    same = [engine.run(name, project=name, route="shop.test") for name in ["shop", "renamed"]]
    machine.expect("shop", "renamed")
    engine.run("staging", project="staging", route="staging.test")
    eventually(lambda: "kenger.ns=shop was taken by shop" in str(machine.problems()))

    # It does not take over while the first project is down.
    machine.stop_agent()
    for id in same:
        del engine.containers[id]
    machine.start_agent()
    machine.settle()
    engine.run("back", project="shop", route="shop.test")
    machine.expect("back")
    assert "staging.test" not in machine.routes()


def test_a_label_opens_no_gap_below_a_restricted_wildcard(machine, engine):
    machine.ctl("route", "set", "*.staging.test", "staging", "--allow-from", "192.0.2.0/24")
    machine.ctl("route", "set", "a.staging.test/docs", "docs", "--allow-from", "192.0.2.0/24")
    rival = engine.run("rival", ns="api", route="a.staging.test/api")
    eventually(lambda: machine.problems().get("container_route_rejected", {}).get("name"), rival)
    assert "without an allow list" in str(machine.problems())
    assert "a.staging.test/api" not in machine.routes()


def test_an_operators_route_stays_as_it_is_and_a_deleted_one_stays_away(machine, engine):
    shop = engine.run("shop", route="shop.test")
    engine.run("api", ns="api", route="shop.test/api")
    eventually(lambda: set(machine.routes()), {"shop.test", "shop.test/api"})
    machine.ctl("route", "set", "shop.test", "shop", "--allow-from", "192.0.2.0/24", "--yes")
    routes = machine.routes()

    for namespace, route in [("other", "shop.test"), ("other", "shop.test/x"), ("shop", "open.test")]:
        rival = engine.run("rival", ns=namespace, route=route)
        eventually(lambda: machine.problems().get("container_route_rejected", {}).get("name"), rival)
        engine.remove(rival)
    engine.stop(shop)
    machine.expect("api")
    assert machine.routes() == routes

    machine.ctl("route", "delete", "shop.test")
    machine.stop_agent()
    engine.run("again", route="shop.test")
    machine.start_agent()
    eventually(lambda: "it was deleted" in str(machine.problems()))
    assert "shop.test" not in machine.routes()


def test_a_version_succeeds_only_one_whose_containers_were_removed(machine, engine):
    old = engine.run("old", version="old")
    machine.expect("old")
    machine.ctl("split", "set", "shop", "old")
    new = engine.run("new", version="new")
    engine.stop(old)
    machine.settle()
    assert machine.nodes()["new"]["held"]

    engine.remove(old)
    eventually(lambda: "held" not in machine.nodes()["new"])

    # Another machine still has the stable version.
    machine.ctl("node", "register", "shop", "127.0.0.1:1", "--static", "-m", "container=foreign,version=new")
    engine.remove(new)
    third = engine.run("third", version="third")
    machine.settle()
    assert machine.nodes()["third"]["held"]

    # The stable version has only ever run on a machine that is now down.
    machine.ctl("node", "register", "shop", "127.0.0.1:1", "--static", "-m", "version=remote")
    machine.ctl("split", "set", "shop", "remote")
    machine.ctl("node", "deregister", "shop", "127.0.0.1:1")
    engine.remove(third)
    engine.run("fourth", version="fourth")
    machine.settle()
    assert machine.nodes()["fourth"]["held"]


def test_500_idle_containers_cost_little(machine, engine):
    names = [f"web-{number}" for number in range(500)]
    for number, name in enumerate(names):
        engine.run(name, ns=f"site-{number % 50}", route=f"site-{number % 50}.test")
    eventually(lambda: len(machine.routes()), 50)
    machine.expect(*names)
    process = Path(f"/proc/{machine.agent.pid}")

    def cpu_share():
        """Measures for one interval between lists. The first ones still inspect the new containers."""
        before = (process / "stat").read_text().split()[13:15]
        time.sleep(15)
        after = (process / "stat").read_text().split()[13:15]
        return (sum(map(int, after)) - sum(map(int, before))) / os.sysconf("SC_CLK_TCK") / 15

    eventually(lambda: cpu_share() < 0.02)
    # The code of a debug build alone exceeds the limit of 50 MB. That of a release takes up to 25 MB.
    resident, mapped_files = map(int, (process / "statm").read_text().split()[1:3])
    assert (resident - mapped_files) * os.sysconf("SC_PAGESIZE") < 25e6


def test_a_change_of_health_reaches_the_node_and_ends_no_drain(machine, engine):
    web = engine.run("web")
    machine.expect("web")
    node = machine.nodes()["web"]
    machine.call("upstream/node/drain", {key: node[key] for key in ["ns", "host", "port"]})

    for status, mark in [("unhealthy", "true"), ("healthy", None)]:
        engine.containers[web]["State"]["Health"] = {"Status": status}
        engine.emit(web, f"health_status: {status}")
        eventually(lambda: machine.nodes()["web"]["metadata"].get("kenger.unhealthy"), mark)
        assert machine.nodes()["web"]["weight"] == 0
        machine.stop_agent()
        machine.start_agent()


def route_remedy(machine, cause):
    eventually(lambda: cause in machine.problems().get("container_route_rejected", {}).get("text", ""))
    return machine.problems()["container_route_rejected"]["remedy"]["text"]


@pytest.mark.parametrize("new", ["new.test", "old.test/api", "taken.test"])
def test_the_suggested_command_keeps_all_restrictions(machine, engine, tmp_path, new):
    users = tmp_path / "users.txt"
    users.write_text("alice:a long enough password\n")
    flags = "--allow-from=192.0.2.0/24,::1 --maintenance --maintenance-allow-from=::1"
    limits = ["--rate=5/m", "--burst=7", "--body-max=1M"]
    machine.ctl("route", "set", "old.test", "shop", *flags.split(), *limits, "--password-file", users)
    machine.ctl("route", "set", "taken.test", "other")
    engine.run("shop", route=new)

    command = route_remedy(machine, new).split("`")[-2]
    machine.ctl(*command.replace("- < USERS_FILE", str(users)).split()[1:])
    routes = machine.routes()
    assert routes[new].pop("passwords").keys() == routes["old.test"].pop("passwords").keys()
    assert routes[new] == routes["old.test"]


def test_a_new_domain_stays_closed_if_no_single_command_restricts_it(machine, engine):
    machine.ctl("route", "set", "old.test/admin", "shop", "--allow-from=192.0.2.0/24")
    engine.run("shop", route="new.test")
    assert "route set" not in route_remedy(machine, "old.test/admin")

    machine.stop_agent()
    machine.ctl("route", "delete", "old.test/admin")
    machine.start_agent()
    assert "route set" not in route_remedy(machine, "had restrictions")
    assert machine.routes() == {}

    # The operator has opened the site, so its labels count again.
    machine.ctl("route", "set", "new.test", "shop")
    engine.run("further", route="further.test")
    eventually(lambda: "further.test" in machine.routes())
