"""What `kenger-release` does with data, jobs and other services when something goes wrong."""

import itertools
import os
import shutil
import signal
import socket
import subprocess
from contextlib import closing

import pytest
from launcher import eventually
from notes import DATABASE, MIGRATE, NAMED, SLEEPER, Notes, alone, behind_nginx, with_database, with_job
from stack import COMMAND_SECONDS, HTTPS_PORT, SERVERS, docker, service

pytestmark = pytest.mark.usefixtures("containerd_store")


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_rollback_works_after_a_build_has_dropped_the_image(start, order):
    fields = {"build": ".", "deploy": {"update_config": {"order": order}}}
    notes = start(alone(None, **fields) if order == "stop-first" else with_database(**fields))
    notes.edit("v2")
    docker("image", "inspect", notes.inspect(".Image"), code=1)

    with notes.visited():
        notes.release("--now")
        assert len(notes.ids("web")) == 1
        docker("image", "prune", "--force")
        notes.release("--rollback")
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert (notes.lost(), notes.failures) == (set(), [])


def test_a_late_version_is_not_killed(start):
    notes = start(alone("/data"))
    notes.edit("v2", LATE="yes")
    [node] = notes.kenger.nodes(notes.namespace).values()
    advice = f"if {node['metadata']['version']} works with that data, go back: kenger-release web --rollback"
    assert advice in notes.release("--start-timeout=2s", code=75)
    started = notes.inspect(".State.StartedAt")
    with notes.spawn("is ready") as process:
        # In the volume, so that the restored container finds it too.
        notes.compose("exec", "-T", "web", "touch", "/data/go")
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert notes.inspect(".State.StartedAt") == started

    for name in ["v3", "v4"]:
        notes.edit(name, START_SECONDS="3600")
        notes.release("--start-timeout=2s", code=75)
    for _ in range(2):
        notes.release("--rollback")
        notes.expect("v2")
    assert notes.lost() == set()


@pytest.mark.parametrize(("action", "code", "left"), [("pause", 75, "v2"), ("rollback", 76, "v1")])
def test_a_failed_check_goes_back_only_if_the_file_says_so(start, kenger, action, code, left):
    notes = start(alone(), writes=False)
    notes.update_config["failure_action"] = action
    kenger.ctl("policy", "set", notes.namespace, "--check=/cart", "--forbid-text=/ v4")
    notes.edit("v2", "/cart")
    assert "GET /cart responds with 500" in notes.release(code=code)
    assert kenger.request(notes.namespace) == (200, left)

    # What the old version fails too is no regression.
    notes.release("--now")
    notes.edit("v3", "/cart")
    assert "the old version fails these checks" in notes.release()
    notes.edit("v4")
    assert 'has the text "v4"' in notes.release(code=code)


def test_a_service_behind_a_proxy_is_checked_with_the_host_of_its_visitors(start, kenger):
    notes = start(behind_nginx(alone(), restart=False))
    kenger.ctl("policy", "set", notes.namespace, "--check=/cart")
    notes.edit("v2", "/cart")
    assert "GET /cart responds with 500" in notes.release(code=75)
    assert "route set" not in notes.release("--rollback")


def test_a_late_version_goes_back_if_the_file_says_so(start):
    notes = start(alone(None, **NAMED), writes=False)
    notes.declare_rollback()
    notes.edit("v2", START_SECONDS="3600")
    with notes.visited(["GET"]):
        assert "because the file says `failure_action: rollback`" in notes.release("--start-timeout=15s", code=76)
    assert (notes.kenger.request(notes.namespace), notes.failures) == ((200, "v1"), [])


def test_a_version_that_exits_goes_back_with_all_that_the_old_one_had(start):
    notes = start(
        with_database(
            networks={"default": {"ipv4_address": "192.0.2.99"}, "kenger": {}},
            configs=["settings"],
            post_start=[{"command": "touch /dev/shm/hooked"}],
            **NAMED,
        ),
        networks={"default": {"ipam": {"config": [{"subnet": "192.0.2.0/24"}]}}},
        configs={"settings": {"content": "old"}},
    )
    notes.sections["configs"]["settings"]["content"] = "new"
    notes.declare_rollback()
    notes.edit("v2", "crash")
    with notes.visited():
        output = notes.release(code=76)

    assert "--rollback cannot restore the config settings" in output
    assert notes.failures == []
    assert docker("exec", notes.directory.name, "cat", "/settings", "/dev/shm/hooked") == "old"
    assert "192.0.2.99" in notes.inspect("json .NetworkSettings.Networks")


def test_a_missing_network_is_found_before_the_stop(start):
    notes = start(alone())
    started = notes.inspect(".State.StartedAt")
    notes.layout = alone(networks=["default"])
    notes.edit("v2")
    assert "shares no network" in notes.release(code=76)
    assert notes.inspect(".State.StartedAt") == started


def test_a_version_may_exit_several_times_before_it_starts(start):
    script = "for run in 1 2 3; do mkdir /data/$$NAME-$$run && exit 1; done; exec node /apps/notes.js"
    notes = start(alone(command=["sh", "-c", script], restart="always"))
    notes.edit("v2")
    notes.release()
    assert notes.inspect(".RestartCount") == "3"


def test_each_replica_keeps_its_anonymous_volume(start):
    notes = start(alone("/data", scale=2))
    template = ".Name}}{{range .Mounts}}{{.Name}}{{end"
    before = set(notes.inspect(template).split())
    notes.declare_rollback()
    for fault, flags, code in [("crash", [], 76), ("", [], 0), ("", ["--rollback"], 0)]:
        notes.edit("v2", fault)
        notes.release(*flags, code=code)
        assert set(notes.inspect(template).split()) == before


def test_a_job_runs_after_the_stop_and_not_in_a_rollback(start):
    notes = start(with_job(alone(pre_start=[{"command": MIGRATE}]), f"sh -c '! curl -m 1 web:8000 && {MIGRATE}'"))
    notes.edit("v2")
    assert "To update" not in notes.release()
    notes.release("--rollback")
    assert notes.read("schema") == ["v1", "v1", "v2", "v2"]


def test_an_interrupted_job_runs_once_and_no_database_is_recreated(start):
    layout = with_job(with_database(deploy={"update_config": {"order": "start-first"}}))
    notes = start(layout)
    database = notes.ids("db")
    notes.layout = lambda web: layout(web) | {"db": DATABASE | {"environment": {"EDITED": "yes"}}}
    notes.edit("v2", "slow migration")
    with notes.spawn("running migrate") as process:
        eventually(lambda: notes.inspect(".State.Status", "migrate"), "running")
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait(COMMAND_SECONDS) == 75
        assert "docker stop" in process.stdout.read()

    with notes.spawn("release: db (changed settings)", "--now") as process:
        assert any("waiting for the job" in line for line in process.stdout)
        notes.compose("exec", "--detach", "migrate", "touch", "/finish")
        assert "starting" in process.stdout.read()
    assert process.returncode == 0
    assert notes.read("schema") == ["v1", "v2"]
    assert notes.ids("db") == database

    # As with `up -d`, because only the migration may have changed.
    assert "nothing has changed in web" in notes.release()
    assert notes.read("schema") == ["v1", "v2", "v2"]


@pytest.mark.parametrize("restart", [True, False])
def test_a_dependant_is_restarted_or_named_when_the_address_changes(start, restart):
    notes = start(behind_nginx(with_database(deploy={"update_config": {"order": "start-first"}}), restart=restart))
    notes.edit("v2")
    with notes.visited():
        assert ("`docker compose restart --no-deps front`" in notes.release("--now")) != restart
    if restart:
        assert notes.failures == []
    else:
        notes.compose("restart", "--no-deps", "front")
    notes.expect("v2")


def test_a_dependant_serves_again_during_a_long_start_or_after_a_kill(start, kenger):
    def dependant(name, restart):
        return {name: service("php", name, depends_on={"web": {"condition": "service_started", "restart": restart}})}

    def weights():
        return [node["weight"] for name in ["blog", "wiki"] for node in kenger.nodes(name).values()]

    notes = start(lambda web: alone()(web) | dependant("blog", False) | dependant("wiki", True))
    eventually(weights, [100, 100])
    kenger.await_response("blog", "blog")
    [old] = notes.ids("web")
    notes.edit("v2", START_SECONDS="3600")

    with kenger.load("blog", ["GET"]) as responses, notes.spawn("no longer wait", "--start-timeout=5m") as process:
        eventually(weights, [100, 0])
        eventually(lambda: docker("ps", "--quiet", f"--filter=name={notes.directory.name}-web") not in {"", old})
        os.killpg(process.pid, signal.SIGKILL)
    eventually(weights, [100, 100])
    assert set(responses) == {(200, "blog")}


def test_a_sidecar_follows_into_the_new_network_namespace(start):
    notes = start(lambda web: alone()(web) | {"sidecar": SLEEPER | {"network_mode": "service:web"}})
    notes.declare_rollback()
    for fault, code in [("", 0), ("crash", 76)]:
        notes.edit("v2", fault)
        notes.release(code=code)
        assert notes.compose("exec", "-T", "sidecar", "curl", "-sS", "127.0.0.1:8000") == "v2"


def test_a_service_in_the_network_of_another_is_released_without_a_node(kenger, tmp_path):
    def layout(web):
        del web["networks"]
        return alone(network_mode="service:vpn")(web) | {"vpn": SLEEPER}

    with closing(Notes(kenger, tmp_path, layout)) as notes:
        notes.edit("v1")
        notes.compose("up", "-d")
        notes.declare_rollback()
        for fault, code in [("", 0), ("crash", 76)]:
            notes.edit("v2", fault)
            notes.release(code=code)
            get = ["curl", "-sS", "--retry", "9", "--retry-connrefused", "127.0.0.1:8000"]
            assert notes.compose("exec", "-T", "vpn", *get) == "v2"


def test_the_release_that_adds_the_labels_can_go_back(kenger, tmp_path):
    with closing(Notes(kenger, tmp_path, alone("/data", labels={}))) as notes:
        notes.edit("v1")
        notes.compose("up", "-d")
        notes.compose("exec", "-T", "web", "touch", "/data/kept")
        notes.layout = alone("/data")
        notes.declare_rollback()
        for fault, flags, code, name in [("crash", [], 76, "v1"), ("", [], 0, "v2"), ("", ["--rollback"], 0, "v1")]:
            notes.edit("v2", fault)
            notes.release(*flags, code=code)
            assert notes.compose("exec", "-T", "web", "sh", "-ec", "cat /data/kept; echo $NAME") == name


def test_an_open_websocket_is_awaited_only_on_request(start, kenger):
    notes = start(alone())
    with kenger.tls.wrap_socket(socket.create_connection((kenger.host, HTTPS_PORT), timeout=60)) as client:
        headers = f"Host: {notes.namespace}.test\r\nConnection: Upgrade\r\nUpgrade: websocket"
        client.sendall(f"GET / HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        assert b" 101 " in client.recv(1024)

        notes.edit("v2")
        with notes.spawn(
            "1 request in flight). What is still open is closed after 60s", "--drain-timeout=1m"
        ) as process:
            os.killpg(process.pid, signal.SIGKILL)
        # The drain has ended with the command.
        assert kenger.request(notes.namespace) == (200, "v1")
        assert "closing the streams" in notes.release()


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signals_are_deferred_while_nothing_serves(start, sent):
    notes = start(with_job(alone()))
    notes.declare_rollback()
    for name, fault, code in [("v2", "", 0), ("bad", "crash", 76)]:
        notes.edit(name, fault)
        with notes.visited(), notes.spawn("stopping") as process:
            if sent == signal.SIGHUP:
                process.stdout.close()
            eventually(lambda: process.poll() is not None or os.killpg(process.pid, sent), timeout_seconds=180)
        assert process.returncode == code
        assert notes.kenger.request(notes.namespace) == (200, "v2")
    assert (notes.lost(), notes.failures) == (set(), [])


#: Stands in for `docker`, and kills the release after the command that makes change number $STEP.
KILLER = """#!/bin/sh
case "$*" in
  *--dry-run*) exec "$DOCKER" "$@" ;;
  *" run --detach"* | *" up "* | stop* | start* | "rm "[!-]* | rename* | system*) ;;
  *) exec "$DOCKER" "$@" ;;
esac
"$DOCKER" "$@"
code=$?
echo "$*" >> changes
[ "$(wc -l < changes)" != "$STEP" ] || kill -9 "-$GROUP"
exit $code
"""


@pytest.mark.parametrize("recovery", ["up", "release", "rollback"])
def test_no_data_is_lost_after_a_kill_at_any_step(start, kenger, tmp_path, recovery):
    """The release of a broken version has all steps: those of a good one, and the way back."""
    job = {"depends_on": {"job": {"condition": "service_completed_successfully"}}}
    notes = start(lambda web: alone("/data", **NAMED, **job)(web) | {"job": {"image": SERVERS, "command": "true"}})
    notes.declare_rollback()
    notes.edit("v0")
    notes.release()
    (tmp_path / "docker").write_text(KILLER)
    (tmp_path / "docker").chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "DOCKER": shutil.which("docker")}

    for step in itertools.count(1):
        (notes.directory / "changes").write_text("")
        notes.edit(f"bad{step}", "crash")
        command = ["sh", "-c", f'GROUP=$$ STEP={step} exec "$0" web', kenger.directory / "kenger-release"]
        ended = subprocess.run(command, cwd=notes.directory, env=environment, start_new_session=True, check=False)
        if ended.returncode == 76:
            break
        assert ended.returncode == -signal.SIGKILL
        print((notes.directory / "changes").read_text())

        name = "v0" if recovery == "rollback" else f"v{step}"
        notes.edit(name)
        if recovery == "up":
            notes.compose("up", "-d")
        else:
            notes.release(*(["--rollback"] if recovery == "rollback" else []))
        notes.expect(name)
        notes.visit("POST")
        assert (notes.lost(), notes.failures) == (set(), [])
    assert step > 10
