"""Checks this build on the files that `kenger init`, `join` and `deploy` of a release have written."""

import json
import subprocess

import pytest
from launcher import KENGER, TIMEOUT_SECONDS, environment, eventually
from recordings import RELEASES, extract, is_since, recordings

from machine import (
    GATEWAY,
    GREETING,
    HTTP,
    MEMBER,
    SECOND_HTTP,
    SECRET,
    WORKER_FLAGS,
    Machine,
    app_unit,
    missing_requirement,
)

# No quoting changes it.
SECRET_START = SECRET.split()[0]


@pytest.fixture
def machine(recording, tmp_path):
    if reason := missing_requirement():
        pytest.skip(reason)

    with Machine(tmp_path, KENGER) as machine:
        extract(recording, machine.root)
        machine.boot()
        yield machine


def settings_and_secrets(machine):
    directories = [machine.root / "etc/kenger", machine.root / "srv/second"]
    files = [file for directory in directories for file in directory.iterdir()]
    names = {"address", "peer-secret", "member.toml", "gateway.toml"}
    return {file: file.read_text() for file in files if file.name in names or file.suffix == ".token"}


def exposing_files(machine):
    public = [file for file in (machine.root / "etc").rglob("*") if file.is_file() and file.stat().st_mode & 0o044]
    return [file for file in public if SECRET_START in file.read_text()]


@recordings("machine.txz")
def test_settings_files_are_valid(recording, tmp_path):
    """Needs no namespaces, so it also runs where the next test is skipped."""
    extract(recording, tmp_path)

    for directory in ["etc/kenger", "srv/second"]:
        for command, name in [("serve", "member.toml"), ("gateway", "gateway.toml")]:
            file = tmp_path / directory / name
            file.write_text(file.read_text().replace('= "/', f'= "{tmp_path}/'))
            check = [KENGER, command, f"--config={file}", "--check"]
            subprocess.run(check, env=environment(), check=True, timeout=TIMEOUT_SECONDS)


@recordings("machine.txz")
def test_upgraded_machines_serve_and_roll_back(machine, recording):
    before = settings_and_secrets(machine)
    worker_flags = WORKER_FLAGS if is_since(recording, 0, 5) else []

    def assert_secret_arrives(directory):
        if worker_flags:
            eventually(lambda: machine.get(HTTP, "LD_SDK_KEY"), f"{directory} {SECRET}")
            eventually(machine.worker_report, f"{directory} {SECRET}")

    # As after a reboot with the new program.
    for unit in [MEMBER, GATEWAY, app_unit("v2")]:
        machine.run("systemctl", "start", unit)
    machine.start_second()
    for gateway in [HTTP, SECOND_HTTP]:
        eventually(lambda gateway=gateway: machine.get(gateway), f"/srv/v2 {GREETING}")
    assert_secret_arrives("/srv/v2")
    assert machine.voters() == 2
    assert json.loads(machine.run("kenger", "ctl", "tls", "status", "-o", "json"))["required"]

    # Repeated commands recognize the release's work.
    machine.run("kenger", "init")
    assert settings_and_secrets(machine) == before
    assert "runs already" in machine.deploy("v2", *worker_flags)

    if worker_flags:
        assert exposing_files(machine) == []
        (machine.root / "tmp/worker").unlink()
        machine.run("systemctl", "restart", app_unit("v2"))
        assert_secret_arrives("/srv/v2")
        assert SECRET_START not in machine.try_run("sh", "-c", "cat /proc/[0-9]*/cmdline").stdout

    # The release's checksums still protect the previous version.
    program = machine.root / "srv/v1/app.py"
    code = program.read_text()
    program.write_text(f"{code}# changed\n")
    rejected = machine.try_run("kenger", "deploy", "shop", "--rollback")
    assert rejected.returncode != 0
    assert "/srv/v1/app.py" in rejected.stderr

    program.write_text(code)
    machine.run("kenger", "deploy", "shop", "--rollback")
    for gateway in [HTTP, SECOND_HTTP]:
        eventually(lambda gateway=gateway: machine.get(gateway), f"/srv/v1 {GREETING}")
    assert_secret_arrives("/srv/v1")

    # The command and the variables are read from the release's unit. A worker would take five seconds more.
    assert "GREETING" in machine.run("kenger", "app", "status", "shop")
    machine.run("kenger", "deploy", "shop", "--version=v3", "--dir=/srv/v2", "--now", "--worker=jobs=")
    eventually(lambda: machine.get(HTTP), f"/srv/v2 {GREETING}")
    assert exposing_files(machine) == []


@pytest.mark.parametrize("recording", [RELEASES / "0.5/machine.txz"], ids=["0.5"])
def test_secrets_move_out_of_all_units_without_the_registry(machine):
    units = machine.root / "etc/systemd/system"
    edited = units / app_unit("v1")
    edited.write_text(f"{edited.read_text()}# the operator's note\n")
    (units / app_unit("v1:spare")).write_text(edited.read_text())
    assert len(exposing_files(machine)) == 5

    # A running deployment has the application's lock.
    postponed = machine.try_run("flock", "/etc/kenger/.deploy of shop.lock", "kenger", "app", "repair")
    assert (postponed.returncode, len(exposing_files(machine))) == (0, 5)

    warnings = machine.try_run("kenger", "app", "repair").stderr
    assert "LD_SDK_KEY" in warnings
    assert SECRET_START not in warnings
    assert exposing_files(machine) == []
    assert "the operator's note" in edited.read_text()
    assert machine.try_run("kenger", "app", "repair").stderr == ""

    worker = app_unit("v1:worker-jobs")
    machine.run("systemctl", "start", worker)
    eventually(machine.worker_report, f"/srv/v1 {SECRET}")
    variables = machine.run("sh", "-c", f"cat /proc/$(cat /run/units/{worker}.pid)/environ").split("\0")
    assert {variable for variable in variables if "LD_" in variable} == {f"LD_SDK_KEY={SECRET}", "LD_BIND_NOW="}

    # A unit's hooks run as root, with the variables of this file.
    installed = (machine.root / "etc/kenger/apps/kenger-app-shop@v1.env").read_text()
    assert not any(line.startswith("LD_") for line in installed.splitlines())


@pytest.mark.parametrize("recording", [RELEASES / "0.6/machine.txz"], ids=["0.6"])
def test_a_deployment_allows_replay_unless_the_operator_has_forbidden_it(machine):
    def replay():
        policy = json.loads(machine.run("kenger", "ctl", "policy", "show", "shop", "-o", "json"))
        return policy[0]["spec"]["rollout"].get("replay")

    for unit in [MEMBER, GATEWAY, app_unit("v2")]:
        machine.run("systemctl", "start", unit)
    machine.start_second()
    eventually(lambda: machine.get(HTTP), f"/srv/v2 {GREETING}")
    assert replay() is None

    # The cluster first raises its schema.
    eventually(lambda: machine.deploy("v2", *WORKER_FLAGS, "--replay=/posts/*"))
    machine.deploy("v2", *WORKER_FLAGS)
    machine.run("kenger", "ctl", "policy", "set", "shop", "--no-replay")
    with pytest.raises(ChildProcessError, match="the policy forbids replay"):
        machine.deploy("v2", *WORKER_FLAGS, "--replay=all")
    assert replay() == ["/posts/*"]
