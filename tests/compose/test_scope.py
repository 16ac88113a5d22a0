"""Which services `kenger-release` replaces with the labelled one, and which it leaves alone."""

import os
import signal
import subprocess

import pytest
from launcher import eventually
from notes import CODE, DATABASE, MIGRATE, SERVE, SLEEPER, alone, with_database
from stack import SERVERS, docker

HEALTHY = {"condition": "service_healthy"}
STARTED = {"condition": "service_started"}
IS_MIGRATED = "redis-cli -h db get schema | grep -q $$NAME"
OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}


def part(web, **fields):
    """Describes a service with the code and the variables of `web`."""
    return SLEEPER | {"environment": web["environment"], "volumes": [CODE]} | fields


def name_of(notes, service):
    return notes.inspect("json .Config.Env", service).split('"NAME=')[1].split('"')[0]


def runs(notes, *services):
    return [notes.inspect(".Id}} {{.State.StartedAt}} {{.State.Status", service) for service in services]


def with_init(command=MIGRATE, needs=None, **fields):
    """Adds a migration on which nothing depends."""

    def layout(web):
        services = with_database(**fields)(web)
        return services | {"init": part(web, command=command, depends_on={"db": HEALTHY} | (needs or {}))}

    return layout


def start_and_migrate(start, layout):
    notes = start(layout)
    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    return notes


@pytest.mark.parametrize(
    ("layout", "mode"),
    [
        (with_init(), "stop-first, because it has one replica and the one-shot service init"),
        (with_init(needs={"web": STARTED}), "stop-first"),
        (with_init(scale=2), "start-first"),
    ],
    ids=["one replica", "after the service", "replicas"],
)
def test_a_service_that_has_exited_runs_again_but_not_in_a_rollback(start, layout, mode):
    notes = start_and_migrate(start, layout)
    notes.edit("v2")
    assert notes.release().startswith(f"web: {mode}")
    eventually(lambda: notes.read("schema"), ["v1", "v2"])

    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    before = runs(notes, "init")
    output = notes.release("--rollback")
    assert "stay on the newer version: init\n" in output
    assert "Data may have changed" in output
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert runs(notes, "init") == before


def test_a_service_that_has_exited_starts_only_once_the_old_version_has_stopped(start):
    notes = start_and_migrate(start, with_init())
    [old] = notes.ids("web")
    since = notes.inspect(".State.FinishedAt", "init")
    notes.edit("v2")
    notes.release("--now")

    [init] = notes.ids("init")
    filters = [f"--filter={own}" for own in [f"container={old}", f"container={init}", "event=die", "event=start"]]
    events = docker("events", f"--since={since}", "--until=0s", *filters, "--format={{.Action}} {{.Actor.ID}}")
    assert events.index(f"die {old}") < events.index(f"start {init}")


def test_a_service_that_has_exited_is_not_awaited_and_its_failure_is_a_warning(start):
    notes = start_and_migrate(start, with_init())
    notes.edit("v2", "migration")
    assert "init-1 exited with code 4. To run it again: docker compose up -d --no-deps init" in notes.release()

    notes.edit("v3", "slow migration")
    notes.release()
    assert notes.inspect(".State.Status", "init") == "running"


def test_a_migration_that_is_restarted_after_its_failure_is_a_warning(start):
    def layout(web):
        script = "test $$NAME = v1 || { mkdir /failed && exit 1; sleep 3600; }"
        services = with_init(["sh", "-c", script])(web)
        services["init"]["restart"] = "on-failure"
        return services

    notes = start_and_migrate(start, layout)
    notes.edit("v2")
    assert "init-1 has failed and was restarted" in notes.release()


def with_needed_init(**fields):
    def layout(web):
        web["environment"]["NEEDS_SCHEMA"] = "yes"
        return with_init(**fields)(web)

    return layout


def release_with_late_migration(notes, *flags):
    """The migration ends only after a release that does not wait for it would have given up."""
    with notes.spawn("is repeated", *flags) as process:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(timeout=25)
        notes.compose("exec", "--detach", "init", "touch", "/finish")
        output = process.stdout.read()
    assert process.returncode == 0, output


def test_a_version_that_fails_during_its_migration_is_tested_again(start):
    notes = start_and_migrate(lambda layout: start(layout, writes=False), with_needed_init())
    notes.kenger.ctl("policy", "set", notes.namespace, "--check=/notes")
    notes.edit("v2", "slow migration")
    release_with_late_migration(notes)

    notes.edit("v3", "migration")
    assert "init-1 exited with code 4, which may be the cause" in notes.release(code=75)


@pytest.mark.parametrize("fields", [{}, {"restart": "always"}, {"scale": 2}], ids=str)
def test_a_version_that_exits_during_its_migration_is_started_again(start, fields):
    entrypoint = ["sh", "-ec", f'test $$NAME = v1 || {IS_MIGRATED}; exec "$$@"', "-"]
    notes = start_and_migrate(start, with_init(entrypoint=entrypoint, **fields))
    with notes.visited():
        notes.edit("v2", "slow migration")
        release_with_late_migration(notes)

        notes.edit("v3", "crash")
        notes.release(code=76)
    assert (notes.kenger.request(notes.namespace), notes.failures) == ((200, "v2"), [])


def test_a_version_that_has_recovered_does_not_fail_with_its_migration(start):
    entrypoint = ["sh", "-c", f'until {IS_MIGRATED}; do sleep 1; done; exec "$$@"', "-"]
    notes = start_and_migrate(start, with_init(entrypoint=entrypoint))
    notes.edit("v2", "slow migration")
    with notes.spawn("is repeated", "--start-timeout=15s") as process:
        notes.compose("exec", "-T", "db", "redis-cli", "append", "schema", "v2")
        notes.compose("kill", "init")
        output = process.stdout.read()
    assert (process.returncode, "init-1 exited with code 137" in output) == (0, True), output


def test_a_canary_that_fails_during_its_migration_names_it(start):
    notes = start_and_migrate(lambda layout: start(layout, writes=False), with_needed_init(scale=2))
    notes.kenger.ctl("policy", "set", notes.namespace, "--check=/notes", "--step-time=60s")
    notes.edit("v2", "slow migration")
    assert "init-1 is still running" in notes.release(code=76)


def test_a_service_that_has_failed_with_a_release_runs_again_with_its_retry(start):
    def layout(web):
        unless_locked = "test $$NAME = v1 || redis-cli -h db exists locked | grep -q 0"
        entrypoint = ["sh", "-ec", f'{unless_locked}; exec "$$@"', "-"]
        services = with_init(entrypoint=entrypoint)(web)
        services["init"]["entrypoint"] = entrypoint
        return services

    notes = start_and_migrate(start, layout)
    notes.compose("exec", "-T", "db", "redis-cli", "set", "locked", "yes")
    notes.edit("v2")
    notes.release(code=76)
    eventually(lambda: notes.inspect(".State.ExitCode", "init"), "1")

    notes.compose("exec", "-T", "db", "redis-cli", "del", "locked")
    notes.release()
    eventually(lambda: notes.read("schema"), ["v1", "v2"])


def test_a_service_that_has_exited_runs_again_with_an_undone_version_but_not_with_another_change(start):
    notes = start_and_migrate(start, with_init())
    notes.edit("v2")
    notes.release("--now")
    notes.release("--rollback")
    notes.compose("exec", "-T", "db", "redis-cli", "set", "schema", "restored ")
    notes.release("--now", "--again")
    eventually(lambda: notes.read("schema"), ["restored", "v2"])

    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    before = runs(notes, "init")
    notes.layout = with_init(hostname="changed")
    notes.edit("v2")
    notes.release("--now")
    assert (notes.inspect(".Config.Hostname"), runs(notes, "init")) == ("changed", before)


def test_a_service_that_has_exited_runs_once_after_a_kill(start):
    notes = start_and_migrate(start, with_init(needs={"web": HEALTHY}, healthcheck=health()))
    notes.edit("v2", START_SECONDS="8")
    with notes.spawn("starting") as process:
        eventually(lambda: "serve v2" in notes.compose("logs", "web"))
        os.killpg(process.pid, signal.SIGKILL)

    for _ in range(2):
        notes.release()
        eventually(lambda: notes.read("schema"), ["v1", "v2"])


def health(**fields):
    return {"test": "curl -f http://127.0.0.1:8000/", "interval": "1s", "start_period": "2m"} | fields


def with_needed_worker(**fields):
    return lambda web: alone(None, depends_on={"worker": STARTED}, **fields)(web) | {"worker": part(web)}


def test_a_running_dependency_changes_and_goes_back_also_with_replicas(start):
    notes = start(with_needed_worker(scale=2), writes=False)
    with notes.visited(["GET"]):
        notes.edit("v2")
        assert notes.release().startswith("web: stop-first, because its dependency worker changes too")
        assert name_of(notes, "worker") == "v2"
        notes.release("--rollback")
    assert (name_of(notes, "worker"), notes.inspect(".State.Status", "worker")) == ("v1", "running")
    assert notes.failures == []


def front_and_back_end(**check):
    """The labelled service is an nginx with the application's image, which resolves the back end at its start."""

    def layout(web):
        back_end = part(web, command=SERVE, volumes=[CODE, "data:/data"], healthcheck=health(**check))
        nginx = "sed s/web:/backend:/ /apps/proxy.conf > /tmp/proxy.conf; exec nginx -c /tmp/proxy.conf"
        front = {"command": ["sh", "-ec", nginx], "stop_signal": "SIGQUIT", "depends_on": {"backend": HEALTHY}}
        return {"web": web | front, "backend": back_end}

    return layout


def test_the_back_end_of_a_labelled_front_changes_without_a_failed_request(start):
    notes = start(front_and_back_end())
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


@pytest.mark.parametrize("fields", [{}, {"healthcheck": health(start_period="20s")}], ids=["ready", "not ready"])
def test_a_front_goes_back_when_its_back_end_has_exited_for_good(start, fields):
    """As in Frappe, the front does not wait for the back end's health."""

    def layout(web):
        services = front_and_back_end()(web)
        services["web"] |= {"depends_on": {"backend": STARTED}, "restart": "always"} | fields
        crash = "test $$NAME = v1 || { test -e /crashed || sleep 5; touch /crashed; exit 3; }"
        services["backend"] |= {"restart": "always", "entrypoint": ["sh", "-c", f'{crash}; exec "$$@"', "-"]}
        return services

    notes = start(layout)
    notes.edit("v2")
    assert "backend-1 exited with code 3" in notes.release("--start-timeout=30s", code=76)
    assert (notes.kenger.request(notes.namespace), notes.lost()) == ((200, "v1"), set())


@pytest.mark.parametrize("start_seconds", ["0", "600"], ids=["serving", "migrating"])
def test_a_service_that_is_no_front_keeps_running_when_a_dependency_has_exited(start, start_seconds):
    def layout(web):
        services = with_needed_worker()(web)
        services["worker"]["command"] = ["sh", "-c", "test $$NAME = v1 && exec sleep 3600"]
        return services

    notes = start(layout, writes=False)
    notes.edit("v2", START_SECONDS=start_seconds)
    output = notes.release("--start-timeout=15s", code=75)
    assert "worker-1 exited with code 1" in output
    assert (name_of(notes, "web"), notes.inspect(".State.Status")) == ("v2", "running")


def test_a_front_that_does_not_name_its_back_end_returns_with_it(start):
    """The back end is then a worker, and nginx exits until it can resolve that."""

    def layout(web):
        services = front_and_back_end()(web)
        del services["web"]["depends_on"]
        services["web"]["restart"] = "always"
        if web["environment"]["NAME"] == "v2":
            services["web"]["command"] = "false"
        return services | {"assets": part(web, stop_signal="SIGTERM", stop_grace_period="5s")}

    notes = start(layout)
    notes.edit("v2")
    assert "serves again" in notes.release(code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v1")


def like_zammad(web):
    """The back end waits for a migration on which nothing depends. Only that depends on the database."""
    web["environment"]["REDIS"] = "db"
    services = front_and_back_end(start_period="30s" if web["environment"]["NAME"] == "v1" else "1s")(web)
    services["backend"]["entrypoint"] = ["sh", "-c", f'until {IS_MIGRATED}; do sleep 1; done; exec "$$@"', "-"]
    init = part(web, command=MIGRATE, depends_on={"db": HEALTHY}, restart="on-failure")
    return services | {"db": DATABASE, "init": init}


def test_a_back_end_may_wait_for_a_migration_on_which_nothing_depends(start):
    notes = start_and_migrate(start, like_zammad)
    with notes.visited():
        notes.edit("v2")
        notes.release()

        notes.edit("v3", "slow migration")
        release_with_late_migration(notes, "--start-timeout=20s")
    assert (notes.read("schema"), notes.failures) == (["v1", "v2", "v3"], [])


def test_a_migration_that_keeps_failing_is_no_worker_in_the_next_release(start):
    notes = start_and_migrate(start, like_zammad)
    notes.edit("v2", "migration")
    assert "which may be the cause" in notes.release("--start-timeout=2s", code=75)

    notes.edit("v3")
    notes.release()
    before = runs(notes, "init")
    assert "stay on the newer version: init\n" in notes.release("--rollback")
    assert (notes.read("schema"), runs(notes, "init")) == (["v1", "v3"], before)


def test_a_back_end_that_may_be_migrating_is_not_stopped(start):
    notes = start(front_and_back_end())
    notes.layout = front_and_back_end(start_period="1s", retries=1)
    notes.edit("v2", START_SECONDS="40")
    assert "It keeps running" in notes.release("--start-timeout=2s", code=75)
    before = runs(notes, "backend")

    notes.release()
    assert (notes.kenger.request(notes.namespace), runs(notes, "backend")) == ((200, "v2"), before)


def test_what_is_not_part_of_a_release_is_named_and_left_alone(start):
    def layout(web):
        services = with_needed_worker(**OVERLAP)(web) | {
            "db": DATABASE | {"environment": web["environment"]},
            "flower": part(web, ports=["127.0.0.1::5555"]),
            "import": part(web, profiles=["tools"]),
            "killed": part(web),
            "stopped": part(web, command=SERVE, stop_signal="SIGTERM", restart="unless-stopped"),
            "unchanged": {"image": SERVERS, "command": "true"},
        }
        return services | ({"mailer": part(web)} if web["environment"]["NAME"] == "v2" else {})

    notes = start(layout, writes=False)
    notes.compose("up", "-d", "import")
    notes.compose("stop", "killed", "stopped")
    others = ["db", "flower", "import", "killed", "stopped", "unchanged", "worker"]
    before = runs(notes, *others)

    notes.edit("v2")
    output = notes.release("--now")
    assert runs(notes, *others) == before
    assert notes.ids("mailer") == set()
    [own] = [line for line in output.splitlines() if "parts of the application" in line]
    assert own.endswith("--no-deps flower mailer worker")
    assert [f"{name} (changed settings; " in own for name in ["import", "killed", "stopped"]] == [True] * 3
    assert "mailer (has no container)" in own
    assert "not part of this release: db (changed settings)" in output

    notes.compose("up", "-d", "--no-deps", "flower", "mailer")
    assert "stay on the newer version: flower, mailer\n" in notes.release("--rollback")


def test_the_advice_comes_with_a_new_mode_and_after_a_failed_overlap(start):
    notes = start(with_database())
    for name, fault, code, is_advised in [("v2", "", 0, True), ("v3", "", 0, False), ("bad", "crash", 76, True)]:
        notes.edit(name, fault)
        output = notes.release("--now", code=code)
        assert output.startswith("web: start-first, because")
        assert ["order: stop-first" in output, "renamed column in db" in output] == [is_advised] * 2

    notes.layout = with_database(deploy={"update_config": {"order": "stop-first"}})
    notes.edit("v4")
    assert "For a canary" in notes.release("--now")


def test_ctrl_c_does_not_leave_the_workers_of_a_canary_down(start):
    notes = start(lambda web: alone(None, scale=2)(web) | {"worker": part(web)}, writes=False)
    notes.edit("v2")
    with notes.spawn("updating worker", "--now") as process:
        os.killpg(process.pid, signal.SIGINT)
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert (name_of(notes, "worker"), notes.inspect(".State.Status", "worker")) == ("v2", "running")
