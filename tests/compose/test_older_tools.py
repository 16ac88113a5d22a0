"""`kenger-release` with the Compose of Debian 13, and with the records of earlier releases."""

import json
import os
import signal
import subprocess
from contextlib import closing, contextmanager

import pytest
from launcher import ROOT, eventually
from notes import CODE, DATABASE, NAMED, Notes, alone, with_database, with_job
from parts import await_exit, name_of, part, start_and_migrate, with_init, write_built_project
from stack import PREFIX, docker, run

OLD_BINS = {
    "0.8": os.environ.get("KENGER_TEST_BIN_0_8"),
    "0.9": os.environ.get("KENGER_TEST_BIN_0_9"),
    "0.10": os.environ.get("KENGER_TEST_BIN_0_10"),
    "0.11": os.environ.get("KENGER_TEST_BIN_0_11"),
    "0.12": os.environ.get("KENGER_TEST_BIN_0_12"),
    "0.13": os.environ.get("KENGER_OLD_BIN"),
}
needs_old_releases = pytest.mark.skipif(
    not all(OLD_BINS.values()), reason="needs releases 0.8 to 0.13: cargo xtask test --step docker-servers"
)


@contextmanager
def old_release(kenger, release):
    """Makes `kenger-release` run the program of an earlier release."""
    mount = f"{OLD_BINS[release]}:/usr/local/bin/kenger:ro"
    with kenger.overridden(json.dumps({"services": {"release": {"volumes": [mount]}}})):
        version = kenger.compose("run", "--rm", "--no-deps", "--entrypoint=kenger", "release", "--version")
        assert version.startswith(f"kenger {release}.")
        yield


def runs(notes, *services):
    return sorted(docker("inspect", "--format={{.Id}} {{.State.StartedAt}}", *notes.ids(*services)).splitlines())


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_unchanged_up_of_an_old_compose_replaces_nothing(kenger, old_compose, tmp_path, order):
    layout = with_job(with_database(deploy={"update_config": {"order": order}}))
    with closing(Notes(kenger, tmp_path, layout)) as notes:
        notes.start()
        database = runs(notes, "db")
        notes.edit("v2")
        with notes.visited():
            assert "To update" not in notes.release("--now")
            assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v2"
            assert notes.read("schema") == ["v1", "v2"]
            released = runs(notes, "web", "worker")
            notes.compose("up", "-d")
            assert "To update" not in notes.release()
            assert runs(notes, "web", "worker") == released

            notes.layout = lambda web: layout(web) | {"db": DATABASE | {"environment": {"EDITED": "yes"}}}
            notes.edit("v3")
            assert "release: db (changed settings)" in notes.release("--now")
        assert runs(notes, "db") == database
        assert (notes.lost(), notes.failures) == (set(), [])


def test_an_old_compose_names_the_external_network_by_its_id(kenger, old_compose, tmp_path):
    with closing(Notes(kenger, tmp_path, alone(networks=["kenger", "private"]))) as notes:
        # Compose makes the first key the network mode, but the engine lists this name first.
        notes.sections["networks"]["private"] = {"name": f"a-{PREFIX}"}
        notes.start()
        notes.edit("v2")
        with notes.visited():
            for flags, name in [([], "v2"), (["--rollback"], "v1")]:
                notes.release(*flags)
                notes.expect(name)

            notes.layout = alone(networks=["private"])
            notes.edit("v3")
            assert "shares no network" in notes.release(code=76)
        networks = docker("inspect", "--format={{json .NetworkSettings.Networks}}", *notes.ids("web"))
        assert set(json.loads(networks)) == {PREFIX, f"a-{PREFIX}"}
        assert (notes.lost(), notes.failures) == (set(), [])


def test_the_script_of_an_earlier_release_is_rejected(kenger, start):
    notes = start(alone())
    script = kenger.directory / "released-script"
    script.write_text(run("git", "show", "09d0a006:kenger-release", cwd=ROOT).stdout)
    assert "update your clone" in run("sh", script, "web", cwd=notes.directory, code=64).stderr


@needs_old_releases
@pytest.mark.parametrize("release", OLD_BINS)
@pytest.mark.parametrize("layout", [with_database(), alone("/data", build=".")], ids=["start-first", "stop-first"])
def test_a_release_by_an_earlier_program_is_rolled_back_and_the_reverse(kenger, start, layout, release):
    notes = start(layout)
    with notes.visited():
        notes.edit("v2")
        with old_release(kenger, release):
            notes.release()
        notes.release("--rollback")
        assert kenger.request(notes.namespace) == (200, "v1")
        assert "--again" in notes.release(code=73)

        notes.edit("v3")
        notes.release()
        with old_release(kenger, release):
            notes.release("--rollback")
        assert kenger.request(notes.namespace) == (200, "v1")
    assert (notes.lost(), notes.failures) == (set(), [])


@needs_old_releases
@pytest.mark.parametrize("release", OLD_BINS)
def test_a_killed_release_by_an_earlier_program_is_undone(kenger, start, release):
    notes = start(with_job(with_database(**NAMED)))
    notes.edit("v2", START_SECONDS="600")
    with old_release(kenger, release), notes.spawn("starting") as process:
        notes.await_log("serve v2")
        release_container = ["ps", "--all", "--quiet", f"--filter=name={kenger.directory.name}-release-run"]
        container = docker(*release_container)
        os.killpg(process.pid, signal.SIGKILL)

        # It may be exiting already, and Compose fails on a container that disappears.
        subprocess.run(["docker", "stop", container], check=False)
        eventually(lambda: docker(*release_container), "")

    notes.release("--rollback")
    assert kenger.request(notes.namespace) == (200, "v1")
    assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v1"
    assert notes.lost() == set()

    # Only since 0.9 does a release record the value that it has raised.
    assert (notes.hold_timeout() is None) == (release != "0.8")
    kenger.ctl("policy", "set", notes.namespace, "--hold-timeout=default")
    assert notes.hold_timeout() is None


@needs_old_releases
def test_a_release_with_guessed_roles_is_rolled_back_without_a_declaration(kenger, start):
    def layout(web):
        services = with_init()(web) | {"worker": part(web)}
        del services["init"]["restart"], services["worker"]["restart"]
        return services

    notes = start_and_migrate(start, layout)
    notes.edit("v2")
    with old_release(kenger, "0.12"):
        assert "a guess" in notes.release("--now")
    await_exit(notes)

    notes.release("--rollback")
    assert [name_of(notes, service) for service in ["web", "worker"]] == ["v1", "v1"]


@pytest.mark.parametrize(
    ("compose", "name", "fields"),
    [
        ("current_compose", "assistant", {"models": ["llm"]}),
        ("compose_2_38", "assistant", {"models": ["llm"]}),
        ("old_compose", "db", {"mem_swappiness": 10}),
        ("old_compose", "web", {"mem_swappiness": 10, "mem_limit": "512m", "memswap_limit": -1}),
        ("current_compose", "web", {"ulimits": {"core": 0}}),
    ],
    ids=["models", "models in 2.38", "mem_swappiness", "memswap_limit", "ulimits"],
)
def test_a_value_that_compose_cannot_read_back_prevents_no_release(start, request, compose, name, fields):
    def layout(web, mount=None):
        services = with_job(with_database())(web)
        services["web"]["volumes"] = [CODE, *filter(None, [mount])]
        return services | {name: services.get(name, DATABASE) | fields}

    request.getfixturevalue(compose)
    notes = start(with_job(with_database()))
    notes.layout = layout
    if "models" in fields:
        notes.sections["models"] = {"llm": {"model": "ai/none"}}
    notes.edit("v2")
    assert "do not edit them" in notes.release("--now")
    assert (notes.read("schema"), name_of(notes, "worker")) == (["v1", "v2"], "v2")
    if "ulimits" in fields:
        assert notes.compose("exec", "-T", "web", "sh", "-c", "ulimit -Hc") == "0"

    notes.release("--rollback")
    assert (notes.kenger.request(notes.namespace), name_of(notes, "worker")) == ((200, "v1"), "v1")

    notes.sections["volumes"]["broken"] = {"driver_opts": {"type": "none", "o": "bind", "device": "/no/such/folder"}}
    notes.layout = lambda web: layout(web, "broken:/broken")
    notes.edit("v3")
    assert "a volume cannot be mounted, so nothing was changed" in notes.release("--now", code=76)


def test_a_dry_run_of_compose_2_38_builds_nothing(start, compose_2_38):
    notes = start(with_job(alone()))
    write_built_project(notes, "one", web="build", migrate="build", worker="build")
    assert "nothing was changed" in notes.release("--dry-run")
    assert docker("images", "--quiet", f"--filter=reference={notes.directory.name}-*") == ""
