"""Workers are guarded like web processes."""

import json
import os
import shlex
import shutil
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
from lab import HERE, HOST, eventually, manual
from test_app import COMMAND, STATE, deploy, programs, runs, serves, status, upload

# Longer than any delay between the exit of a wrapper and the next signal.
JOB_SECONDS = 5
CRASHING_WORKER = """--worker 'jobs=until [ -e crash ]; do sleep 0.2; done; echo "the queue is gone"; exit 1'"""
SCHEDULER = f"""--worker 'beat=while sleep 0.1; do echo ${{PWD##*/}} >> {STATE}/ticks; done'"""
RECEIVER = """
import http.server, socketserver
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])), flush=True)
        self.send_response(204); self.end_headers()
socketserver.TCPServer(("127.0.0.1", 9000), Handler).serve_forever()
"""
EXPORTER = """
import time
def app(environ, start_response):
    start_response("200 OK", [])
    for _ in range(15 if environ["PATH_INFO"] == "/export" else 0):
        yield b"."
        time.sleep(1)
    time.sleep(999 if environ["PATH_INFO"] == "/hang" else 0)
    yield b"v1"
"""


@contextmanager
def running_job(machine, name, version):
    """Requires that a job of this version survives the block, in which its worker is told to stop."""

    def shutdowns():
        return machine.sh("kenger app logs shop --worker jobs --since 1h").count("Warm shutdown")

    machine.sh(f"""kenger app run shop -- python3 -c 'import tasks; tasks.job.delay("{name}")'""")
    eventually("the job runs", lambda: machine.sh(f"cat {STATE}/{name}.started", code=None) == version)
    before = shutdowns()
    yield
    eventually("the worker has got SIGTERM", lambda: shutdowns() == before + 1)
    time.sleep(JOB_SECONDS)
    machine.sh(f"touch {STATE}/{name}.may-finish")
    eventually("the job is done", lambda: f"{name}.done" in machine.sh(f"ls {STATE}"))


def test_celery_behind_npm_loses_no_job(lab):
    npm = Path(shutil.which("npm") or pytest.skip("npm is not installed")).resolve().parents[1]
    node = Path(shutil.which("node")).resolve()
    lab.image = os.environ["KENGER_TEST_CELERY_IMAGE"]
    machine = lab.init(lab.add_server(f"--volume={node}:/opt/node/node:ro", f"--volume={npm}:/opt/npm:ro"))
    machine.sh(f"kengerctl route set {HOST} shop; ln -s /opt/npm/bin/npm-cli.js /opt/node/npm")
    # Its packaged unit does not start in a container.
    machine.sh("systemctl mask --now redis-server; systemd-run redis-server --bind 127.0.0.1")
    package = {"scripts": {"worker": "python3 -u -m celery -A tasks worker --concurrency 1 --without-mingle"}}
    for version in ("v1", "v2"):
        directory = upload(machine, version)
        machine.copy(HERE / "tasks.py", directory)
        machine.write(f"{directory}/package.json", json.dumps(package))

    worker = "--worker 'jobs=npm run worker --offline --no-update-notifier'"
    first = f"kenger deploy shop --version v1 --dir /srv/shop/v1 {worker} {COMMAND}"
    assert "such as in /opt" in machine.sh(f"cp -a /opt/node ~/.nvm; PATH=~/.nvm:$PATH {first}", code=76)
    machine.sh(f"PATH=/opt/node:$PATH {first}")
    serves(machine, "v1")

    with lab.load(machine):
        with running_job(machine, "release", "v1"):
            release = machine.start("kenger deploy shop --version v2 --dir /srv/shop/v2 --now")
            release.wait_for("worker jobs finishes its job")
        release.result()

        machine.sh(f"curl -skN https://{HOST}/download > /var/tmp/download 2>&1 &")
        eventually("the stream is open", lambda: machine.sh("cat /var/tmp/download"))
        with running_job(machine, "restart", "v2"):
            restart = machine.start("kenger app restart shop")
        with running_job(machine, "rollback", "v2"):
            rollback = machine.start("kenger deploy shop --rollback")
            serves(machine, "v1")

        machine.sh(f"touch {STATE}/finish")
        rollback.result()
        assert "was stopped during its restart" in restart.result(code=73)
    runs(machine, "v1", "v1:worker-jobs")
    assert machine.sh("cat /var/tmp/download").endswith(".v2")


def test_crashes(machine):
    machine.start(f"python3 -c {shlex.quote(RECEIVER)} > /var/tmp/events")
    deploy(machine, "v1", f"{CRASHING_WORKER} {COMMAND}")
    machine.sh("kengerctl webhook set http://127.0.0.1:9000/ --delay 1s; kengerctl policy set shop --step-time 10m")

    for version in ("watched", "detached"):
        command = machine.start(f"kenger deploy shop --version {version} --dir {upload(machine, version)}")
        command.wait_for("step 1")
        if version == "detached":
            machine.sh("kill -HUP $(pgrep -f '^kenger deploy')")
            command.result(code=75)
        machine.sh(f"touch /srv/shop/{version}/crash")
        if version == "watched":
            assert "the queue is gone" in command.result(code=76)
        runs(machine, "v1", "v1:worker-jobs")
        last = machine.json("rollout list shop")[0]["rollouts"][0]
        assert (last["to"], last["state"], last["reason"]) == (version, "rolled_back", "its worker jobs crashed")

    machine.sh("touch /srv/shop/v1/crash")
    eventually("the webhook has the problem", lambda: "shop v1 is in a crash loop" in machine.sh("cat /var/tmp/events"))
    serves(machine, "v1")

    deploy(machine, "v2", "--now")
    assert "the rollback continues" in machine.sh("kenger app rollback shop")
    serves(machine, "v1")


def test_two_versions_of_a_scheduler_never_run_together(machine):
    def acts(version):
        eventually(f"the scheduler of {version} runs", lambda: ticks(machine)[-1:] == [version])

    deploy(machine, "v1", f"{SCHEDULER} {COMMAND}")
    machine.sh("kengerctl policy set shop --step-time 10m")
    deploy(machine, "unhealthy", mode="crashes", code=76)

    command = machine.start(f"kenger deploy shop --version v2 --dir {upload(machine, 'v2')}").wait_for("step 1")
    acts("v2")
    machine.sh("kill -HUP $(pgrep -f '^kenger deploy')")
    command.result(code=75)
    eventually("the status shows it", lambda: "worker beat: standing by" in status(machine, "v1"))
    machine.sh("systemctl kill --kill-who=main kenger-app-shop@v2:worker-beat; sleep 6; kengerctl rollout abort shop")
    acts("v1")

    deploy(machine, "v3", "--now")
    machine.sh("kenger deploy shop --rollback")
    acts("v1")
    assert ticks(machine) == ["v1", "v2", "v1", "v3", "v1"]


def test_a_canary_does_not_win_while_its_worker_waits_for_its_turn(machine):
    finishing = f"trap 'until [ -e {STATE}/finish ]; do sleep 1; done; exit' TERM; while :; do sleep 1; done"
    deploy(machine, "v1", f"--worker {shlex.quote(f'jobs={finishing}')} {COMMAND}")
    machine.sh("kengerctl policy set shop --steps 50,100 --step-time 5s --bake-time 5s")

    directory = upload(machine, "v2")
    command = machine.start(f"kenger deploy shop --version v2 --dir {directory} --worker jobs=false")
    command.wait_for("finishes its job")
    eventually("the rollout waits", lambda: "paused" in machine.sh("kengerctl rollout status shop", code=None))
    machine.sh(f"touch {STATE}/finish")
    assert "worker jobs crashed" in command.result(code=76)
    runs(machine, "v1", "v1:worker-jobs")


def ticks(machine):
    """Returns the versions of `SCHEDULER` in the order in which they have acted."""
    return machine.sh(f"uniq {STATE}/ticks").split()


def test_a_worker_that_exits_with_0(machine):
    failing = "--worker 'jobs=echo the queue is gone'"
    assert "counts as a crash" in deploy(machine, "v0", f"{failing} {COMMAND}", code=76)
    deploy(machine, "v1", f"--worker 'jobs=sleep 7' {COMMAND}")
    machine.sh("kengerctl policy set shop --step-time 10m")

    for version, flags in [("canary", ""), ("immediate", "--now")]:
        assert "the queue is gone" in deploy(machine, version, f"{failing} {flags}", code=76)
        serves(machine, "v1")
    assert "crash loop" not in machine.sh("kengerctl cluster status", code=None)


def test_a_long_export_is_no_hang(machine):
    machine.write("/srv/shop/v1/app.py", EXPORTER)
    slow_start = "sh -c 'sleep 4; exec gunicorn --timeout 0 app:app'"
    machine.sh("kenger invite")
    output = machine.sh(f"kenger deploy shop --version v1 --dir /srv/shop/v1 --hang-timeout 6s -- {slow_start}")
    assert "refuses connections\n" in output
    serves(machine, "v1")
    assert machine.sh(f"curl -sk https://{HOST}/export") == "." * 15 + "v1"

    machine.start(f"curl -sk https://{HOST}/hang")
    eventually("a real hang is ended", lambda: "killing the program" in machine.sh("kenger app logs shop"))


def test_an_application_of_workers(machine):
    first = manual("deploy", "Applications without a port").removeprefix("kenger deploy bot --version v1")
    flags = first.replace("bot.py", "app.py worker")
    assert "workers cannot serve" in deploy(machine, "v1", flags, code=64)
    machine.sh(f"kengerctl route delete {HOST}")
    assert "does not apply to workers" in deploy(machine, "v1", f"{flags} --health-path /up", code=64)

    deploy(machine, "v1", f"{flags} -e TOKEN=1")
    assert "the queue is unknown" in deploy(machine, "v2", mode="bad-worker", code=75)
    assert "worker bot crashed" in deploy(machine, "v2b", "--worker 'bot=false | cat'", code=75)
    machine.sh("kenger deploy shop --rollback")
    assert "warning" not in deploy(machine, "v3")
    runs(machine, "v3", "v3:worker-bot")
    assert "finished the last job of v1" in machine.sh("kenger app logs shop")

    before = programs(machine)
    machine.sh("kenger app restart shop")
    assert len(programs(machine) - before) == 1
    machine.sh("kenger app set shop TOKEN=2 --stop-first; kenger deploy shop --rollback")
    machine.reboot()
    runs(machine, "v3", "v3:worker-bot")
    assert "worker bot: running" in status(machine, "v3")

    listed = machine.sh("kengerctl backup saved; kenger restore saved --dry-run; kenger app remove shop --yes")
    machine.sh("TOKEN=1 " + next(line for line in listed.splitlines() if line.startswith("  kenger deploy")))
    runs(machine, "v3", "v3:worker-bot")
