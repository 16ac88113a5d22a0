"""Which services `kenger-release` leaves alone, and what it says about them."""

import os
import signal

from notes import DATABASE, SERVE, alone, with_database
from parts import name_of, part, runs, with_needed_worker
from stack import SERVERS

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}


def test_what_is_not_part_of_a_release_is_named_and_left_alone(start):
    def layout(web):
        services = with_needed_worker(**OVERLAP)(web) | {
            "db": DATABASE | {"environment": web["environment"]},
            "flower": part(web, ports=["127.0.0.1::5555"]),
            "import": part(web, profiles=["tools"], restart="no"),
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
    assert [f"{name} (changed settings)" in own for name in ["import", "killed", "stopped"]] == [True] * 3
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
    assert "overlap" not in notes.release("--now")


def test_ctrl_c_does_not_leave_the_workers_of_a_canary_down(start):
    notes = start(lambda web: alone(None, scale=2)(web) | {"worker": part(web)}, writes=False)
    notes.edit("v2")
    with notes.spawn("updating worker", "--now") as process:
        os.killpg(process.pid, signal.SIGINT)
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert (name_of(notes, "worker"), notes.inspect(".State.Status", "worker")) == ("v2", "running")
