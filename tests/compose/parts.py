"""Services with the code of the application in `notes.py`, and what the tests ask about them."""

import subprocess

import pytest
from launcher import eventually
from notes import CODE, SLEEPER, alone

HEALTHY = {"condition": "service_healthy"}
STARTED = {"condition": "service_started"}
IS_MIGRATED = "redis-cli -h db get schema | grep -q $$NAME"


def part(web, **fields):
    """Describes a service with the code and the variables of `web`."""
    return SLEEPER | {"environment": web["environment"], "volumes": [CODE]} | fields


def name_of(notes, service):
    return notes.inspect("json .Config.Env", service).split('"NAME=')[1].split('"')[0]


def runs(notes, *services):
    return [notes.inspect(".Id}} {{.State.StartedAt}} {{.State.Status", service) for service in services]


def health(**fields):
    return {"test": "curl -f http://127.0.0.1:8000/", "interval": "1s", "start_period": "2m"} | fields


def with_needed_worker(**fields):
    return lambda web: alone(None, depends_on={"worker": STARTED}, **fields)(web) | {"worker": part(web)}


def start_and_migrate(start, layout):
    notes = start(layout)
    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
    return notes


def release_with_late_migration(notes, *flags):
    """The migration ends only after a release that does not wait for it would have given up."""
    with notes.spawn("is repeated", *flags) as process:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(timeout=25)
        notes.compose("exec", "--detach", "init", "touch", "/finish")
        output = process.stdout.read()
    assert process.returncode == 0, output
