"""Which services `kenger-release` leaves alone, and what it says about them."""

import json
import os
import signal

import pytest
from notes import DATABASE, SERVE, alone, with_database, with_job
from parts import name_of, part, runs, with_needed_worker
from stack import SERVERS, docker

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}


def test_what_is_not_part_of_a_release_is_named_and_left_alone(start):
    def layout(web):
        services = with_needed_worker(**OVERLAP)(web) | {
            "db": DATABASE | {"environment": web["environment"]},
            "flower": part(web, ports=["127.0.0.1::5555"]),
            "import": part(web, profiles=["tools"], restart="no"),
            "unchanged": {"image": SERVERS, "command": "true"},
        }
        return services | ({"mailer": part(web)} if web["environment"]["NAME"] == "v2" else {})

    notes = start(layout, writes=False)
    notes.compose("up", "-d", "import")
    others = ["db", "flower", "import", "unchanged", "worker"]
    before = runs(notes, *others)

    notes.edit("v2")
    output = notes.release("--now")
    assert runs(notes, *others) == before
    assert notes.ids("mailer") == set()
    [own] = [line for line in output.splitlines() if "parts of the application" in line]
    assert own.endswith("--no-deps flower mailer worker")
    assert "import (changed settings)" in own
    assert "mailer (has no container)" in own
    assert "not part of this release: db (changed settings)" in output

    notes.compose("up", "-d", "--no-deps", "flower", "mailer")
    assert "stay on the newer version: flower, mailer\n" in notes.release("--rollback")


def states(notes, service):
    """Returns the version and the status of each container."""
    found = []
    for container in json.loads(docker("inspect", *notes.ids(service))):
        variables = dict(variable.split("=", 1) for variable in container["Config"]["Env"])
        found.append((variables["NAME"], container["State"]["Status"]))
    return found


@pytest.mark.parametrize("fields", [{}, OVERLAP], ids=["stop-first", "start-first"])
def test_a_stopped_worker_gets_the_version_that_serves_and_stays_stopped(start, fields):
    def layout(web):
        return with_job(with_database(**fields))(web) | {
            "mailer": part(web, command=SERVE, stop_signal="SIGTERM", profiles=["mail"]),
            "crashing": part(web, command=["sh", "-ec", "[ $$NAME != v1 ]; sleep 3600"]),
        }

    notes = start(layout)
    notes.compose("up", "-d", "--no-deps", "--scale=worker=2", "worker", "mailer")
    notes.compose("stop", "worker", "mailer")
    notes.edit("v2")
    output = notes.release("--now")
    assert (states(notes, "worker"), states(notes, "mailer")) == ([("v2", "created")] * 2, [("v2", "created")])
    assert (states(notes, "crashing"), "did not start" in output) == ([("v2", "running")], False)

    notes.compose("start", "worker")
    assert states(notes, "worker") == [("v2", "running")] * 2

    notes.release("--rollback")
    assert (states(notes, "worker"), states(notes, "mailer")) == ([("v1", "running")] * 2, [("v1", "created")])

    notes.edit("v3")
    notes.release("--now")
    notes.compose("stop", "worker")
    notes.release("--rollback")
    assert states(notes, "worker") == [("v1", "created")] * 2


def test_a_stopped_worker_stays_stopped_through_failed_releases(start):
    notes = start(lambda web: with_job(with_database())(web) | {"mailer": part(web)})
    notes.compose("stop", "worker")
    notes.edit("v2", "migration")
    notes.release(code=75)
    assert states(notes, "worker") == states(notes, "mailer") == [("v2", "created")]

    notes.edit("v2", "crash")
    assert " stop web mailer\n" in notes.release(code=75)

    notes.edit("v3")
    notes.release("--now")
    assert (states(notes, "worker"), states(notes, "mailer")) == ([("v3", "created")], [("v3", "running")])

    notes.declare_rollback()
    notes.edit("v4", "crash")
    notes.release(code=76)
    assert (states(notes, "worker"), states(notes, "mailer")) == ([("v3", "created")], [("v3", "running")])


def test_a_worker_that_a_failed_up_has_only_created_is_started(start):
    notes = start(with_job(with_database()))
    notes.edit("v2", "migration")
    notes.compose("up", "-d", code=1)
    notes.edit("v3")
    notes.release("--now")
    assert states(notes, "worker") == [("v3", "running")]


def test_the_advice_comes_with_a_new_mode_and_after_a_failed_overlap(start):
    notes = start(with_database())
    for name, fault, code, is_advised in [("v2", "", 0, True), ("v3", "", 0, False), ("bad", "crash", 76, True)]:
        notes.edit(name, fault)
        output = notes.release("--now", code=code)
        assert output.startswith("web: start-first, because")
        assert ["order: stop-first" in output, "renamed column in db" in output] == [is_advised] * 2

    notes.layout = with_database(deploy={"update_config": {"order": "stop-first"}})
    notes.edit("v4")
    assert "overlap" not in notes.release("--now")


def test_ctrl_c_does_not_leave_the_workers_of_a_canary_down(start):
    notes = start(lambda web: alone(None, scale=2)(web) | {"worker": part(web)}, writes=False)
    notes.edit("v2")
    with notes.spawn("updating worker", "--now") as process:
        os.killpg(process.pid, signal.SIGINT)
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert (name_of(notes, "worker"), notes.inspect(".State.Status", "worker")) == ("v2", "running")
