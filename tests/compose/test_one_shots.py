"""What `kenger-release` does with a one-shot, such as a migration on which nothing depends."""

import os
import signal
import subprocess

import pytest
from launcher import eventually
from parts import (
    HEALTHY,
    IS_MIGRATED,
    STARTED,
    health,
    release_with_late_migration,
    start_and_migrate,
    with_init,
    with_needed_init,
)


@pytest.mark.parametrize(
    ("layout", "mode"),
    [
        (with_init(), "stop-first, because it has one replica and the one-shot service init"),
        (with_init(needs={"web": STARTED}), "stop-first"),
        (with_init(scale=2), "start-first"),
    ],
    ids=["one replica", "after the service", "replicas"],
)
def test_a_one_shot_runs_again_but_not_in_a_rollback(start, layout, mode):
    notes = start_and_migrate(start, layout)
    notes.edit("v2")
    assert notes.release().startswith(f"web: {mode}")
    eventually(lambda: notes.read("schema"), ["v1", "v2"])

    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    output = notes.release("--rollback")
    assert "stay on the newer version" not in output
    assert "Data may have changed" in output
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert (notes.read("schema"), notes.ids("init")) == (["v1", "v2"], set())


def test_a_one_shot_starts_only_once_the_old_version_has_stopped(start):
    notes = start_and_migrate(start, with_init())
    [old] = notes.ids("web")
    notes.edit("v2")
    # The engine remembers only its latest events.
    command = ["docker", "events", "--filter=event=die", "--filter=event=start", "--format={{.Action}} {{.Actor.ID}}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as listener:
        try:
            notes.release("--now")
        finally:
            listener.terminate()
        events = listener.stdout.read()

    [init] = notes.ids("init")
    assert events.index(f"die {old}") < events.index(f"start {init}")


def test_a_one_shot_is_not_awaited_and_its_failure_is_a_warning(start):
    notes = start_and_migrate(start, with_init())
    notes.edit("v2", "migration")
    assert "init-1 exited with code 4. To run it again: docker compose up -d --no-deps init" in notes.release()

    notes.edit("v3", "slow migration")
    notes.release()
    assert notes.inspect(".State.Status", "init") == "running"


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
        # A canary would not start before the end of the migration.
        release_with_late_migration(notes, *(["--now"] if "scale" in fields else []))

        notes.declare_rollback()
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


def test_a_one_shot_that_has_failed_with_a_release_runs_again_with_its_retry(start):
    def layout(web):
        unless_locked = "test $$NAME = v1 || redis-cli -h db exists locked | grep -q 0"
        entrypoint = ["sh", "-ec", f'{unless_locked}; exec "$$@"', "-"]
        services = with_init(entrypoint=entrypoint)(web)
        services["init"]["entrypoint"] = entrypoint
        return services

    notes = start_and_migrate(start, layout)
    notes.compose("exec", "-T", "db", "redis-cli", "set", "locked", "yes")
    notes.declare_rollback()
    notes.edit("v2")
    notes.release(code=76)
    eventually(lambda: notes.inspect(".State.ExitCode", "init"), "1")

    notes.compose("exec", "-T", "db", "redis-cli", "del", "locked")
    notes.release()
    eventually(lambda: notes.read("schema"), ["v1", "v2"])


def test_a_one_shot_runs_again_with_an_undone_version_and_with_each_change(start):
    notes = start_and_migrate(start, with_init())
    notes.edit("v2")
    notes.release("--now")
    notes.release("--rollback")
    notes.compose("exec", "-T", "db", "redis-cli", "set", "schema", "restored ")
    notes.release("--now", "--again")
    eventually(lambda: notes.read("schema"), ["restored", "v2"])

    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    notes.layout = with_init(hostname="changed")
    notes.edit("v2")
    notes.release("--now")
    eventually(lambda: notes.read("schema"), ["restored", "v2", "v2"])


def test_a_one_shot_runs_once_after_a_kill(start):
    notes = start_and_migrate(start, with_init(needs={"web": HEALTHY}, healthcheck=health()))
    notes.edit("v2", LATE="yes")
    with notes.spawn("starting") as process:
        notes.await_log("serve v2")
        os.killpg(process.pid, signal.SIGKILL)

    notes.let_listen()
    for _ in range(2):
        notes.release()
        eventually(lambda: notes.read("schema"), ["v1", "v2"])
