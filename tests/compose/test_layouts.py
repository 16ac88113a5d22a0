"""Layouts that people publish, in which a release must run the same code as `docker compose up -d`."""

import json
import os
from contextlib import closing

import pytest
from launcher import eventually
from notes import CODE, COMPLETED, DATABASE, NAMED, alone, with_database, with_job
from parts import (
    like_frappe,
    name_of,
    part,
    runs,
    write_built_project,
)
from stack import SERVERS, Project, docker, service


def test_a_worker_that_has_inherited_the_labels_is_released_and_rolled_back(start):
    def layout(web):
        worker = web | {"command": "sleep 3600", "stop_signal": "SIGKILL", "depends_on": ["web"], "restart": "always"}
        return alone(None)(web) | {"worker": worker}

    notes = start(layout, writes=False)
    notes.edit("v2")
    output = notes.release()
    assert ("labels: !override {}" in output, "wait too" in output, name_of(notes, "worker")) == (True, False, "v2")
    notes.release("--rollback")
    assert [name_of(notes, name) for name in ["web", "worker"]] == ["v1", "v1"]


def test_a_second_server_in_the_namespace_has_its_own_release(start, kenger):
    notes = start(lambda web: alone(None)(web) | {"second": web}, writes=False)
    kenger.expect(notes.namespace, notes.ids())
    notes.edit("v2")
    assert "second  left alone  it has its own release" in notes.release("--dry-run")

    notes.compose("stop", "second")
    kenger.expect(notes.namespace, notes.ids("web"))
    assert "second  left alone  it has its own release" in notes.release("--dry-run")


@pytest.mark.parametrize("builders", [["web", "migrate", "worker"], ["web"], ["migrate"]], ids=" ".join)
def test_each_part_gets_the_code_that_its_pull_policy_builds(start, builders):
    notes = start(with_job(alone()))
    for code in ["one", "two"]:
        write_built_project(notes, code, **dict.fromkeys(builders, "build"))
        notes.release("--now")
        assert all(f"CODE={code}" in notes.inspect("json .Config.Env", name) for name in ["web", "migrate", "worker"])


def edit_services(notes, change):
    file = notes.directory / "compose.yaml"
    services = json.loads(file.read_text())["services"]
    change(services)
    notes.write(**services)


@pytest.mark.parametrize("builder", ["migrate", "worker"])
def test_a_service_that_never_pulls_gets_the_image_that_another_one_builds(start, builder):
    notes = start(with_job(alone()))
    for code in ["one", "two"]:
        write_built_project(notes, code, **{builder: "build"})
        edit_services(notes, lambda services: services["web"].update(pull_policy="never"))
        notes.release("--now")
        assert f"CODE={code}" in notes.inspect("json .Config.Env")


def test_the_build_of_an_image_that_two_jobs_share_reaches_both(start):
    def add_jobs(services):
        tools = {"image": f"{notes.directory.name}-tools", "command": "true"}
        services["first"] = tools | {"build": ".", "pull_policy": "build"}
        services["second"] = tools | {"depends_on": {"first": COMPLETED}}
        services["web"]["depends_on"] = {"second": COMPLETED}

    notes = start(alone())
    for name in ["v2", "v3"]:
        notes.edit(name)
        (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nENV CODE={name}")
        edit_services(notes, add_jobs)
        notes.release("--now")
        assert f"CODE={name}" in notes.inspect("json .Config.Env", "second")


@pytest.mark.parametrize("policy", ["build", "missing"])
def test_a_job_whose_image_is_built_on_that_of_the_service_is_released(start, policy):
    def build_on_site(services):
        for fields in services.values():
            del fields["image"]
        services["web"] |= {"build": ".", "pull_policy": policy}
        on_site = {"dockerfile_inline": "FROM site", "additional_contexts": {"site": "service:web"}}
        for name in ["migrate", "worker"]:
            services[name] |= {"build": on_site, "pull_policy": "build"}

    notes = start(with_job(alone()))
    for name in ["v2", "v3"]:
        notes.edit(name)
        (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nENV CODE={name}")
        edit_services(notes, build_on_site)
        notes.release("--now")
        assert all(f"CODE={name}" in notes.inspect("json .Config.Env", own) for own in ["web", "migrate"])

    notes.release("--rollback")
    assert all("CODE=v2" in notes.inspect("json .Config.Env", own) for own in ["web", "migrate"])


def test_a_worker_whose_pull_fails_is_built_and_its_old_image_is_kept(start):
    def pull_worker(services):
        services["worker"] |= {"image": f"localhost:1/{notes.directory.name}", "pull_policy": "always"}

    notes = start(with_job(alone()))
    for code in ["one", "two"]:
        write_built_project(notes, code, web="build", worker="build")
        edit_services(notes, pull_worker)
        assert "saving the files" not in notes.release("--now")
        assert f"CODE={code}" in notes.inspect("json .Config.Env", "worker")


@pytest.mark.parametrize(
    ("builder", "policy", "puller"),
    [("web", "missing", "worker"), ("web", "missing", "migrate"), ("worker", "build", "migrate")],
)
def test_a_pull_may_fail_if_another_service_builds_the_image(start, builder, policy, puller):
    def pull(services):
        for fields in services.values():
            fields["image"] = f"localhost:1/{notes.directory.name}"
        services[puller]["pull_policy"] = "always"

    def codes():
        return {name: notes.inspect("json .Config.Env", name) for name in ["web", "migrate", "worker"]}

    notes = start(with_job(alone()))
    # The first image is missing. Later ones are built only by hand, unless the policy is `build`.
    for code, is_built, expected in [
        ("one", False, "one"),
        ("two", False, "two" if policy == "build" else "one"),
        ("three", True, "three"),
    ]:
        write_built_project(notes, code, **{builder: policy})
        edit_services(notes, pull)
        if is_built:
            notes.compose("build")
        notes.release("--now")
        assert all(f"CODE={expected}" in variables for variables in codes().values()), codes()


def test_a_failed_pull_of_an_image_that_nothing_builds_changes_nothing(start):
    def pull_worker(services):
        services["worker"] |= {"pull_policy": "always"}
        for fields in services.values():
            fields["image"] = image

    notes = start(with_job(alone()))
    image = f"localhost:1/{notes.directory.name}"
    docker("tag", SERVERS, image)
    before = runs(notes, "web", "worker")
    notes.edit("v2")
    edit_services(notes, pull_worker)
    assert "cannot get the image of worker" in notes.release("--now", code=76)
    assert runs(notes, "web", "worker") == before


@pytest.mark.parametrize(("is_node", "code"), [(True, 73), (False, 0)])
def test_a_service_does_not_start_while_its_workers_name_leads_to_another_node(start, kenger, tmp_path, is_node, code):
    # Concurrent tests share the network.
    name = f"backend{os.getpid()}"
    notes = start(lambda web: alone(None)(web) | {name: part(web)}, writes=False)
    with closing(Project(tmp_path, f"other{notes.namespace}")) as other:
        foreign = service("node", f"other{notes.namespace}")
        other.up(**{name: foreign if is_node else foreign | {"labels": {}}})
        kenger.expect(f"other{notes.namespace}", other.ids() if is_node else set())
        before = runs(notes, "web", name)

        notes.edit("v2")
        output = notes.release("--now", code=code)
        assert (f"Rename {name}" in output, runs(notes, "web", name) == before) == (is_node, is_node)


def test_a_named_check_runs_although_the_health_check_is_a_connection(start, kenger):
    def layout(web):
        web["labels"]["kenger.health"] = "tcp"
        return alone(None, **NAMED)(web)

    notes = start(layout, writes=False)
    notes.edit("v2", "/cart")
    assert "No request tests this version" in notes.release("--dry-run")

    kenger.ctl("policy", "set", notes.namespace, "--check=/cart")
    output = notes.release(code=75)
    assert ("GET /cart responds with 500" in output, "No request tests" in output) == (True, False)


@pytest.mark.parametrize(
    ("name", "mount"),
    [
        ("web", "share:/srv"),
        ("worker", "share:/new"),
        ("worker", "foreign:/srv"),
        ("worker", {"type": "bind", "source": "./missing", "target": "/srv", "bind": {"create_host_path": False}}),
    ],
    ids=["driver", "driver of a worker", "external", "bind"],
)
def test_a_volume_that_cannot_be_mounted_fails_before_the_migration(start, name, mount):
    unmountable = {"driver_opts": {"type": "none", "o": "bind", "device": "/no/such/directory"}}
    notes = start(with_job(with_database()))
    notes.sections["volumes"] |= {"share": unmountable, "foreign": {"external": True}}
    before = runs(notes, "web", "worker", "migrate")

    notes.edit("v2")
    edit_services(notes, lambda services: services[name].update(volumes=[CODE, mount]))
    assert "a volume cannot be mounted" in notes.release(code=76)
    assert runs(notes, "web", "worker", "migrate") == before
    assert docker("ps", "--all", "--quiet", f"--filter=name={notes.directory.name}-kenger") == ""

    del notes.sections["volumes"]["foreign"]
    notes.edit("v2")


def test_subpaths_are_released_and_no_dry_run_fills_one(start):
    def mount(subpath, target, **options):
        return {"type": "volume", "source": "data", "target": target, "volume": {"subpath": subpath, **options}}

    notes = start(alone())
    notes.compose("exec", "-T", "web", "sh", "-c", "mkdir /data/empty; echo own > /data/file")
    mounts = [mount("file", "/etc/debian_version", nocopy=True), mount("empty", "/etc/apt")]
    notes.layout = alone(volumes=[CODE, "data:/data", *mounts])
    notes.edit("v2")
    assert "Unknown" not in notes.release("--dry-run")
    assert notes.compose("exec", "-T", "web", "ls", "/data/empty") == ""

    notes.release()
    assert notes.compose("exec", "-T", "web", "cat", "/etc/debian_version") == "own"
    assert "nothing has changed" in notes.release()


def test_no_orphan_is_removed(start):
    notes = start(lambda web: with_job(with_database())(web) | {"orphan": DATABASE})
    [orphan] = notes.ids("orphan")
    (notes.directory / ".env").write_text("COMPOSE_REMOVE_ORPHANS=true")
    notes.layout = with_job(with_database())
    notes.edit("v2")
    notes.release("--now")
    assert (name_of(notes, "worker"), docker("inspect", "--format={{.State.Status}}", orphan)) == ("v2", "running")


def test_a_short_failure_of_docker_does_not_start_the_old_version_under_a_job(start):
    notes = start(with_job(with_database()))
    notes.edit("v2", "slow migration")
    hook = 'case "$*" in ps*migrate*) [ ! -e outage ] || { echo >> outage; exit 1; } ;; esac'
    with notes.traced(hook):
        process = notes.spawn("running migrate")

    with process:
        notes.await_log("migrate v2", "migrate")
        (outage := notes.directory / "outage").touch()
        eventually(lambda: process.poll() is not None or len(outage.read_text()) > 10)
        outage.unlink()
        assert notes.compose("ps", "--quiet", "web") == ""
        notes.compose("exec", "--detach", "migrate", "touch", "/finish")
        output = process.stdout.read()
    assert (process.returncode, notes.kenger.request(notes.namespace)) == (0, (200, "v2")), output


def test_the_wait_for_a_back_end_that_never_listens_names_it(start):
    notes = start(lambda web: like_frappe(web, "/"))
    notes.edit("v2", LATE="yes")
    waiting, failure = notes.release("--start-timeout=15s", code=75).split("error: ")
    assert "which may need backend to be ready" in waiting
    assert "the last log lines of " + notes.inspect(".Name", "backend").lstrip("/") in waiting
    assert "so look at its back end" in failure
