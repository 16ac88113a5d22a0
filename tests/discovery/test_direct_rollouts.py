"""Rollouts without a gateway. The callers are gunicorn's workers, and the leader is killed meanwhile."""

import contextlib
import itertools
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from launcher import ROOT, Cluster, environment, eventually, fetch, new_host, wait_until

CALLER_PORT = 15090
QUICK = ["--steps", "25,50,100", "--step-time", "5s", "--bake-time", "10s", "--warm-up", "1s"]


class Payments(ThreadingHTTPServer):
    """`respond` gets a method and the caller's number, and returns a status, or None to hang."""

    request_queue_size = 128

    def __init__(self, respond):
        self.failed_at = []
        self.processes = set()
        server = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                server.processes.add(self.headers["X-Process"])
                status = respond(self.command, int(self.headers["X-Caller"]))
                if status != 200:
                    server.failed_at.append(time.monotonic())
                if status is None:
                    self.rfile.read()
                else:
                    self.wfile.write(f"HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n".encode())

            def do_POST(self):
                self.do_GET()

        super().__init__((new_host(), 0), Handler)
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()


class Release:
    def __init__(self, cluster, stable, canary, workers):
        self.cluster = cluster
        self.stable = self._serve("v1", stable)
        cluster.ctl("split", "set", "payments", "v1")
        self.canary = self._serve("v2", canary)

        self.host = new_host()
        variables = environment(
            PYTHONPATH=f"{ROOT / 'sdk/python/src'}:{Path(__file__).parent}",
            HOME=str(cluster.directory),
            KENGER_CACHE_DIR="off",
            KENGER_ENDPOINTS=",".join(cluster.apis),
            KENGER_TOKEN=cluster.token("shop", "register", "--ns", "shop", "--read-ns", "payments"),
        )
        options = ["--preload", f"--workers={workers}", f"--bind={self.host}:{CALLER_PORT}", "direct_caller:app"]
        cluster.spawn("gunicorn", sys.executable, "-B", "-m", "gunicorn", *options, env=variables)
        wait_until("all workers have a view", lambda: self._streams() >= workers)

    def _serve(self, version, respond):
        server = self.cluster.enter_context(Payments(respond))
        self.cluster.callback(server.shutdown)
        host, port = server.server_address
        node = {"ns": "payments", "host": host, "port": port, "ttl_seconds": 3600, "metadata": {"version": version}}
        self.cluster.call("upstream/node/register", node)
        return server

    def _streams(self):
        lines = (line for api in self.cluster.apis for line in fetch(api, "/metrics").decode().splitlines())
        return sum(float(line.split()[1]) for line in lines if line.startswith("kenger_watch_streams "))

    @contextlib.contextmanager
    def calling(self, rate):
        """Every 20th call is a POST. Ten callers take turns."""
        stop = threading.Event()

        def send():
            methods = itertools.cycle(["POST"] + ["GET"] * 19)
            batch = max(1, rate // 20)
            began = time.monotonic()
            for number in itertools.count():
                if stop.wait(began + number * batch / rate - time.monotonic()):
                    return
                path = "/".join(itertools.islice(methods, batch))
                with contextlib.suppress(OSError), socket.create_connection((self.host, CALLER_PORT), 1) as caller:
                    caller.sendall(f"GET /{path}?{number % 10} HTTP/1.0\r\n\r\n".encode())

        thread = threading.Thread(target=send)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def run(self, rate, kills_leader, flags, ends=("done", "rolled_back")):
        """Returns the rollout when it has ended."""
        leader = self.cluster.leader()
        with self.calling(rate):
            self.cluster.ctl("rollout", "start", "payments", "--to", "v2", *flags)
            if kills_leader:
                wait_until("the canary has had calls", lambda: self._canary_calls() >= 5)
                self.cluster.kill_member(leader)
            eventually(lambda: self._listed()["rollouts"][0]["state"] in ends, timeout_seconds=400)
        return self._listed()["rollouts"][0]

    def _listed(self):
        return eventually(lambda: self.cluster.call("upstream/rollout/list"))[0]

    def _canary_calls(self):
        now = self._listed().get("now")
        return now["evidence"]["canary"]["requests"] if now else 0


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, "--election-timeout-min=", "--election-timeout-max=") as cluster:
        yield cluster


def works(*_):
    return 200


@pytest.mark.parametrize("kills_leader", [False, True])
@pytest.mark.parametrize(("rate", "workers"), [(10, 1), (10, 50), (500, 4)])
def test_a_canary_that_fails_every_call_is_rolled_back(cluster, rate, workers, kills_leader):
    release = Release(cluster, works, lambda *_: 500, workers)
    rollout = release.run(rate, kills_leader, ["--steps", "25,100"])

    failed_at = release.canary.failed_at
    seconds = failed_at[-1] - failed_at[0]
    print(f"{len(failed_at)} failures in {seconds:.1f} s, from {len(release.stable.processes)} processes")
    assert rollout["state"] == "rolled_back"
    # Picks are random here, so the bound has a margin. The seeded simulation checks the goal of 30.
    assert len(failed_at) <= 45 if rate == 10 else seconds <= 8


@pytest.mark.parametrize(
    "canary", [lambda method, _: 500 if method == "POST" else 200, lambda *_: None], ids=["posts", "hangs"]
)
def test_a_canary_that_fails_a_rare_method_or_hangs_is_not_released(cluster, canary):
    rollout = Release(cluster, works, canary, 10).run(100, True, QUICK, ends=("done", "rolled_back", "blocked"))
    print(rollout["state"], rollout["reason"])
    assert rollout["state"] != "done"


def test_a_good_canary_is_released_although_one_caller_fails_on_both_versions(cluster):
    def respond(_, caller):
        return 500 if caller == 3 else 200

    rollout = Release(cluster, respond, respond, 10).run(100, True, QUICK)
    assert rollout["state"] == "done"
    assert "direct callers reported" in rollout["reason"]
