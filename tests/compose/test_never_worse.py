"""Updates ordinary projects twice under reads and writes: with `docker compose up -d`, and with `kenger-release`."""

import subprocess
from contextlib import closing
from dataclasses import dataclass, field

import pytest
from launcher import eventually, new_host
from notes import MIGRATE, SERVE, Layout, Notes, alone, behind_nginx, with_database, with_job

pytestmark = pytest.mark.usefixtures("containerd_store")


@dataclass
class Case:
    layout: Layout
    #: The start of the first line of output.
    mode: str
    fault: str = "crash"
    variables: dict = field(default_factory=dict)
    #: The requests for a container that calls the service directly wait only for some seconds.
    has_direct_caller: bool = False


WRITES = "stop-first, because its only replica can write to /data"
ANONYMOUS = "stop-first, because it has an anonymous volume at /data"
SINGLE = "stop-first, because it cannot run twice"
NEEDED = "stop-first, because front depends on it"
ONE = "stop-first, because it has one replica and"
HOOK = [{"command": f"sh -c 'exec $$0' '{MIGRATE}'"}]
OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}
PHP = {"command": "php -S 0.0.0.0:8000 /apps/notes.php", "stop_signal": "SIGINT"}
PATIENT = {"test": "curl -f http://127.0.0.1:8000/", "start_period": "180s", "interval": "2s"}

CASES = {
    "named volume": Case(alone(restart="always"), WRITES),
    "bind mount": Case(alone("./data:/data"), WRITES),
    "locked data": Case(alone(command=f"flock --no-fork --nonblock /data/lock {SERVE}"), WRITES),
    "chosen order": Case(
        with_database(deploy={"replicas": 2, "update_config": {"order": "stop-first"}}),
        "stop-first, because the file says so",
    ),
    "rebuilt image with a volume": Case(alone(None, build="."), ANONYMOUS),
    "container name": Case(alone("/data", container_name="${COMPOSE_PROJECT_NAME}"), SINGLE),
    "fixed port": Case(with_database(ports=[f"{new_host()}:18000:8000"]), SINGLE),
    "sqlite": Case(with_job(alone(**PHP), "php /apps/notes.php"), WRITES, "migration"),
    "database and job": Case(with_job(with_database()), f"{ONE} the job migrate", "migration"),
    "canary and job": Case(with_job(with_database(**OVERLAP)), "start-first", "migration"),
    "canary and hook": Case(with_database(pre_start=HOOK, **OVERLAP), "start-first", "migration"),
    "database and hook": Case(with_database(pre_start=HOOK), f"{ONE} a pre_start hook", "migration"),
    "volume and hook": Case(alone("/data", pre_start=HOOK), ANONYMOUS, "migration"),
    "nginx": Case(behind_nginx(with_database(), restart=False), NEEDED, has_direct_caller=True),
    "restarted nginx": Case(behind_nginx(alone(), restart=True), NEEDED, variables={"START_SECONDS": "10"}),
    "slow start": Case(with_database(healthcheck=PATIENT), "start-first", variables={"START_SECONDS": "75"}),
}


def update_with_compose(notes, case):
    """Returns the schema of v2."""
    notes.edit("v2", **case.variables)
    notes.compose("up", "-d")
    notes.expect("v2")
    schema = notes.read("schema")

    # The operator visits the broken site for a moment, and undoes the edit.
    notes.edit("bad", case.fault)
    subprocess.run(["docker", "compose", "up", "-d"], cwd=notes.directory, check=False)
    noticed = len(notes.failures) + 20
    eventually(lambda: len(notes.failures) >= noticed)
    notes.edit("v2")
    notes.compose("up", "-d")
    return schema


def update_with_kenger(notes, case):
    notes.edit("v2", **case.variables)
    assert notes.release().startswith(f"web: {case.mode}")
    assert notes.kenger.request(notes.namespace) == (200, "v2")
    schema = notes.read("schema")

    notes.declare_rollback()
    notes.edit("bad", case.fault)
    output = notes.release(code=76)
    assert "Data may have changed" in output or case.fault != "migration"
    assert len(notes.ids("web")) == len(notes.compose("ps", "--quiet", "web").split())
    return schema


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_release_is_never_worse_than_up(kenger, tmp_path, case):
    results = []
    for update in [update_with_compose, update_with_kenger]:
        with closing(Notes(kenger, tmp_path, case.layout)) as notes:
            notes.start()
            with notes.visited():
                schema = update(notes, case)
                notes.expect("v2")
            print(f"{update.__name__}: {len(notes.acknowledged)} writes, {len(notes.failures)} failed requests")
            assert notes.lost() == set()
            results.append((schema, notes.failures))

    (control_schema, control_failures), (schema, failures) = results
    assert schema == control_schema
    assert len(failures) <= (len(control_failures) if case.has_direct_caller else 0), failures
