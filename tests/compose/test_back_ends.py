"""What `kenger-release` does with a running dependency that has the same code, such as the back end of an nginx."""

import os
import re
import signal

import pytest
from launcher import eventually
from notes import DATABASE, MIGRATE, ONE_SHOT, SLEEPER
from parts import (
    HEALTHY,
    IS_MIGRATED,
    front_and_back_end,
    like_frappe,
    name_of,
    part,
    release_with_late_migration,
    runs,
    start_and_migrate,
    with_needed_worker,
)
from stack import docker


def test_a_running_dependency_changes_and_goes_back_also_with_replicas(start):
    notes = start(with_needed_worker(scale=2), writes=False)
    with notes.visited(["GET"]):
        notes.edit("v2")
        assert notes.release().startswith("web: stop-first, because its dependency worker changes too")
        assert name_of(notes, "worker") == "v2"
        notes.release("--rollback")
    assert (name_of(notes, "worker"), notes.inspect(".State.Status", "worker")) == ("v1", "running")
    assert notes.failures == []


def test_the_back_end_of_a_labelled_front_changes_without_a_failed_request(start):
    notes = start(front_and_back_end())
    notes.declare_rollback()
    with notes.visited():
        for name, fault, flags, code, left in [
            ("bad", "crash", [], 76, "v1"),
            ("v2", "", [], 0, "v2"),
            ("v2", "", ["--rollback"], 0, "v1"),
        ]:
            notes.edit(name, fault, START_SECONDS="2")
            notes.release(*flags, code=code)
            assert notes.kenger.request(notes.namespace) == (200, left)
    assert (notes.lost(), notes.failures) == (set(), [])


#: nginx responds to the first without its back end.
with_each_health_path = pytest.mark.parametrize("health_path", ["/static", "/"], ids=["ready", "not ready"])


@with_each_health_path
def test_a_front_goes_back_when_its_back_end_has_exited_for_good(start, health_path):
    def layout(web):
        services = like_frappe(web, health_path)
        crash = "test $$NAME = v1 || { test -e /crashed || sleep 5; touch /crashed; exit 3; }"
        services["backend"] |= {"restart": "always", "entrypoint": ["sh", "-c", f'{crash}; exec "$$@"', "-"]}
        return services

    notes = start(layout)
    notes.declare_rollback()
    notes.edit("v2")
    assert "backend-1 exited with code 3" in notes.release("--start-timeout=30s", code=76)
    assert (notes.kenger.request(notes.namespace), notes.lost()) == ((200, "v1"), set())


def move_back_end(start, health_path, failure_action):
    """Returns an unfinished release of v2, whose front has a former address of its back end."""

    def layout(web):
        services = like_frappe(web, health_path)
        hang_once = 'test $$NAME = v2 && mkdir /once && sleep 3600; exec "$$@"'
        services["backend"]["entrypoint"] = ["sh", "-c", hang_once, "-"]
        return services | {"squatter": SLEEPER | {"profiles": ["later"]}}

    notes = start(layout)
    notes.update_config["failure_action"] = failure_action
    notes.edit("v2")
    with notes.spawn("starting") as process:
        template = '--format={{.Label "com.docker.compose.service"}}'
        eventually(lambda: "web" in docker("ps", template, f"--filter=name={notes.directory.name}-").split())
        os.killpg(process.pid, signal.SIGKILL)

    address = notes.inspect("range .NetworkSettings.Networks}}{{.IPAddress}}{{end", "backend")
    notes.compose("kill", "backend")
    notes.compose("up", "-d", "squatter")
    docker("start", *notes.ids("backend"))
    assert notes.inspect("range .NetworkSettings.Networks}}{{.IPAddress}}{{end", "squatter") == address
    return notes


def test_a_front_that_may_be_migrating_is_not_restarted(start):
    notes = move_back_end(start, "/", "pause")
    before = runs(notes, "web")
    assert "run `docker compose restart --no-deps web`" in notes.release("--start-timeout=5s", code=75)
    assert runs(notes, "web") == before


@with_each_health_path
def test_with_rollback_a_front_is_restarted_when_its_back_end_has_moved(start, health_path):
    notes = move_back_end(start, health_path, "rollback")
    assert "may have another address" in notes.release("--start-timeout=20s")
    assert notes.kenger.request(notes.namespace) == (200, "v2")


@pytest.mark.parametrize("start_seconds", ["0", "600"], ids=["serving", "migrating"])
def test_a_service_that_is_no_front_keeps_running_when_a_dependency_has_exited(start, start_seconds):
    def layout(web):
        services = with_needed_worker()(web)
        services["worker"]["command"] = ["sh", "-c", "test $$NAME = v1 && exec sleep 3600"]
        return services

    notes = start(layout, writes=False)
    notes.edit("v2", START_SECONDS=start_seconds)
    output = notes.release("--start-timeout=15s", code=75)
    assert re.search("worker-1 (exited with code 1|keeps crashing)", output)
    assert (name_of(notes, "web"), notes.inspect(".State.Status")) == ("v2", "running")


def test_a_front_that_does_not_name_its_back_end_returns_with_it(start):
    """The back end is then a worker, and nginx exits until it can resolve that."""

    def layout(web):
        services = front_and_back_end()(web)
        del services["web"]["depends_on"]
        services["web"]["restart"] = services["backend"]["restart"] = "always"
        if web["environment"]["NAME"] == "v2":
            services["web"]["command"] = "false"
        return services | {"assets": part(web, stop_signal="SIGTERM", stop_grace_period="5s")}

    notes = start(layout)
    notes.declare_rollback()
    notes.edit("v2")
    assert "serves again" in notes.release(code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v1")


def like_zammad(web):
    """The back end waits for a migration on which nothing depends. Only that depends on the database."""
    web["environment"]["REDIS"] = "db"
    services = front_and_back_end(start_period="30s" if web["environment"]["NAME"] == "v1" else "1s")(web)
    services["backend"]["entrypoint"] = ["sh", "-c", f'until {IS_MIGRATED}; do sleep 1; done; exec "$$@"', "-"]
    init = part(web, command=MIGRATE, depends_on={"db": HEALTHY}, **ONE_SHOT)
    return services | {"db": DATABASE, "init": init}


def test_a_back_end_may_wait_for_a_migration_on_which_nothing_depends(start):
    notes = start_and_migrate(start, like_zammad)
    with notes.visited():
        notes.edit("v2")
        notes.release()

        notes.edit("v3", "slow migration")
        release_with_late_migration(notes, "--start-timeout=20s")
    assert (notes.read("schema"), notes.failures) == (["v1", "v2", "v3"], [])


def test_a_failed_migration_runs_again_with_the_next_release(start):
    notes = start_and_migrate(start, like_zammad)
    notes.edit("v2", "migration")
    assert "which may be the cause" in notes.release("--start-timeout=2s", code=75)

    notes.edit("v3")
    notes.release()
    notes.release("--rollback")
    assert notes.read("schema") == ["v1", "v3"]


def test_a_back_end_that_may_be_migrating_is_not_stopped(start):
    notes = start(front_and_back_end())
    notes.layout = front_and_back_end(start_period="1s", retries=1)
    notes.edit("v2", LATE="yes")
    assert "keeps running, because it may be migrating" in notes.release("--start-timeout=2s", code=75)
    before = runs(notes, "backend")

    with notes.spawn("updating backend") as process:
        notes.let_listen("backend")
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert (notes.kenger.request(notes.namespace), runs(notes, "backend")) == ((200, "v2"), before)
