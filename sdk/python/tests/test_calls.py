"""The session and `call()` of a view, with real members and small services."""

import asyncio
import contextlib
import io
import itertools
import json
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests
from conftest import LIMIT, TOKEN, free_port
from launcher import eventually, wait_until

from kengerkit import KengerClient, NoNodeError

pytestmark = pytest.mark.xdist_group("calls")
_numbers = itertools.count()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.requests.append((self.path, self.headers, body, self.client_address))
        if self.path == "/crash":
            self.close_connection = True
            return

        target = self.path.partition("/to/")[2]
        self.send_response(302 if target else self.server.status)
        if target:
            self.send_header("Location", target)
            self.send_header("Set-Cookie", "user=ann; Path=/")
        self.send_header("Content-Length", "9" if self.path == "/cut" else "2")
        self.end_headers()
        self.wfile.write(b"ok")
        self.close_connection = self.path == "/cut"

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


class Site(contextlib.ExitStack):
    """A namespace that no other test uses."""

    def __init__(self, cluster, name="calls"):
        super().__init__()
        self.cluster = cluster
        self.ns = f"{name}-{next(_numbers)}"

    def register(self, port, version="v1", host="127.0.0.1"):
        node = {"ns": self.ns, "host": host, "port": port, "ttl_seconds": 600, "metadata": {"version": version}}
        self.cluster.call("upstream/node/register", node)

    def serve(self, version="v1", status=200):
        server = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        server.requests, server.status = [], status
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.callback(server.shutdown)
        self.register(server.server_port, version)
        return server

    def view(self, token=TOKEN):
        return self.enter_context(KengerClient(self.cluster.urls, token, LIMIT).discover(self.ns))

    def start_rollout(self, view, *flags):
        self.cluster.ctl("rollout", "start", self.ns, "--from", "v1", "--to", "v2", "--steps", "50,100", *flags)
        eventually(lambda: view._read().namespace.get("rollout", {}).get("step"), 1)

    def status(self):
        return json.loads(self.cluster.ctl("rollout", "status", self.ns, "-o", "json"))

    def counts(self):
        """Returns the reported calls, the failed ones and the rejected ones."""
        now = self.status().get("now")
        arms = now and [now["evidence"]["canary"], now["evidence"]["stable"]]
        return now and (now["direct_calls"], *(sum(arm[name] for arm in arms) for name in ["failed", "refused"]))


@pytest.fixture
def site(cluster):
    with Site(cluster) as site:
        yield site


def reporters():
    return [thread for thread in threading.enumerate() if thread.name == "kengerkit-calls"]


def test_the_session_sends_nothing_of_the_registry_or_the_environment(site, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login ann password secret")
    node = site.serve()
    session = site.view().session()
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{free_port()}")
    monkeypatch.setenv("no_proxy", "")

    for url in ["/a?b=c", "a?b=c", f"http://127.0.0.1:{node.server_port}/a?b=c"]:
        assert session.get(url, timeout=LIMIT).url == f"http://127.0.0.1:{node.server_port}/a?b=c"
    session.send(session.prepare_request(requests.Request("GET", "//example.com/a")))

    assert isinstance(session, requests.Session)
    assert [path for path, *_ in node.requests] == ["/a?b=c"] * 3 + ["/example.com/a"]
    for _, headers, *_ in node.requests:
        assert set(headers) == {"Host", "User-Agent", "Accept", "Accept-Encoding", "Connection"}
        assert headers["Host"] == f"127.0.0.1:{node.server_port}"


def test_only_a_request_without_a_connection_goes_to_another_node(site):
    dead = [free_port() for _ in range(3)]
    for port in dead:
        site.register(port)
    view = site.view()
    session = view.session()
    with pytest.raises(requests.ConnectionError, match="refused"):
        session.get("/")

    nodes = [site.serve(), site.serve()]
    eventually(lambda: len(view.nodes), 5)
    for _ in range(10):
        assert session.post("/", files={"file": io.BytesIO(b"content")}).ok
    assert [b"content" in body for node in nodes for _, _, body, _ in node.requests] == [True] * 10

    for path in ["/crash", "/cut", f"/to/http://127.0.0.1:{dead[0]}/"]:
        with pytest.raises(requests.RequestException):
            session.post(path)
        assert [seen for node in nodes for seen, *_ in node.requests].count(path) == 1


def test_a_session_without_nodes_raises_an_error_of_both_libraries(site):
    with pytest.raises(NoNodeError, match="does not exist") as raised:
        site.view().session().get("/")
    assert isinstance(raised.value, requests.ConnectionError)


def test_cookies_and_credentials_belong_to_the_service(site):
    node = site.serve()
    session = site.view().session()
    session.auth = "ann", "secret"

    assert session.post("/to//home").ok
    session.get("/later")
    assert [(path, headers["Cookie"]) for path, headers, *_ in node.requests[1:]] == [
        ("/home", "user=ann"),
        ("/later", "user=ann"),
    ]
    assert all(headers["Authorization"] for _, headers, *_ in node.requests)


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_child_has_its_own_connections_and_counts(site):
    node = site.serve()
    canary = site.serve("v2")
    view = site.view()
    session = view.session()
    site.start_rollout(view, "--manual")
    for _ in range(30):
        session.get("/parent")

    reader, writer = socket.socketpair()
    with reader, writer:
        if (pid := os.fork()) == 0:
            try:
                for _ in range(7):
                    session.get("/child")
                reader.recv(1)
            finally:
                os._exit(0)
        try:
            eventually(site.counts, (37, 0, 0))
        finally:
            writer.send(b"x")
            os.waitpid(pid, 0)

    session.get("/parent")
    eventually(site.counts, (38, 0, 0))
    for server in [node, canary]:
        parent, child = ({at for path, _, _, at in server.requests if path == it} for it in ["/parent", "/child"])
        assert len(parent) == 1 and parent.isdisjoint(child)


def test_a_call_counts_from_its_start_and_by_its_outcome(site):
    site.register(1, "v1")
    site.register(2, "v2")
    view = site.view()
    wait_until("earlier tests report no more", lambda: not reporters())
    with view.call():
        assert not reporters(), "there is no rollout"
    site.start_rollout(view, "--manual")
    assert not reporters(), "there was no call"

    with view.call("post") as call:
        eventually(site.counts, (1, 0, 0))
        call.status = 503
    eventually(site.counts, (1, 1, 0))

    async def hang():
        with view.call("GET"):
            await asyncio.sleep(LIMIT)

    with view.call():
        pass
    with pytest.raises(OSError, match="gRPC"), view.call():
        raise OSError("gRPC")
    with pytest.raises(requests.HTTPError), view.call("GET") as call:
        call.status = 404
        raise requests.HTTPError
    with pytest.raises(asyncio.TimeoutError):
        asyncio.run(asyncio.wait_for(hang(), 0.01))
    eventually(site.counts, (5, 3, 1))
    assert "5 of these 5 requests were reported by callers" in site.cluster.ctl("rollout", "status", site.ns)

    assert len(reporters()) == 1
    site.cluster.ctl("rollout", "abort", site.ns)
    wait_until("the thread ends with the rollout", lambda: not reporters())


def test_a_retry_is_not_counted(site):
    site.register(1, "v1")
    site.serve("v2")
    view = site.view()
    site.start_rollout(view, "--manual")
    session = view.session()

    assert all(session.get("/").ok for _ in range(40))
    view.flush()
    # Only the calls that were drawn for v2 count. The refused ones count against no stable version.
    wait_until("the calls are reported", lambda: (site.counts() or [0])[0] > 0)
    calls, failed, _ = site.counts()
    assert (5 <= calls <= 35, failed) == (True, 0)


def test_a_new_canary_that_does_not_listen_yet_is_not_blamed(site):
    site.serve()
    site.register(free_port(), "v2")
    view = site.view()
    site.start_rollout(view, "--warm-up", "10m")
    session = view.session()
    wait_until("many calls", lambda: all(session.get("/").ok for _ in range(20)) and (site.counts() or [0])[0] > 50)
    assert (site.counts()[1], site.status()["rollouts"][0]["state"]) == (0, "running")


def test_a_process_reports_the_failure_that_ends_it(site):
    site.serve(status=500)
    site.serve("v2", status=500)
    site.start_rollout(site.view(), "--manual")
    script = f"""
import kengerkit
kengerkit._process.exits.EXIT_TIMEOUT = kengerkit._calls.reporter.REPORT_INTERVAL = {LIMIT}
view = kengerkit.KengerClient({site.cluster.urls!r}, {TOKEN!r}, {LIMIT}).discover({site.ns!r})
view.session().post("/").raise_for_status()
"""
    job = subprocess.run([sys.executable, "-B", "-c", script], capture_output=True, text=True, check=False)
    assert "500 Server Error" in job.stderr
    eventually(site.counts, (1, 1, 0))


def run_forked(job):
    """As RQ does. Returns the exit code."""
    if (pid := os.fork()) == 0:
        try:
            job()
        finally:
            os._exit(7)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def run_in_multiprocessing(job):
    process = multiprocessing.get_context("fork").Process(target=lambda: job() and sys.exit(7))
    process.start()
    process.join()
    return process.exitcode


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
@pytest.mark.parametrize("run", [run_forked, run_in_multiprocessing])
def test_a_forked_job_reports_its_last_call(site, monkeypatch, run):
    monkeypatch.setattr("kengerkit._process.exits.EXIT_TIMEOUT", LIMIT)
    site.serve()
    site.serve("v2")
    view = site.view()
    session = view.wait().session()
    site.start_rollout(view, "--manual")

    assert [run(lambda: [session.get("/"), session.post("/")]) for _ in range(3)] == [7, 7, 7]
    eventually(site.counts, (6, 0, 0))


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_forked_job_exits_although_its_report_hangs(site, monkeypatch):
    site.serve()
    site.serve("v2")
    view = site.view()
    session = view.wait().session()
    site.start_rollout(view, "--manual")

    monkeypatch.setattr("kengerkit.http.HttpClient.post", lambda *_, **__: threading.Event().wait())
    assert run_forked(lambda: session.get("/")) == 7


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_watchdog_exits_without_waiting_for_a_report(site, monkeypatch):
    monkeypatch.setattr("kengerkit._process.exits.EXIT_TIMEOUT", 2 * LIMIT)
    site.serve()
    site.serve("v2")
    view = site.view()
    session = view.wait().session()
    site.start_rollout(view, "--manual")

    def job():
        session.get("/")
        threading.Thread(target=os._exit, args=(3,)).start()
        # Elapses only if the watchdog does not end the process.
        time.sleep(LIMIT)
        os.kill(os.getpid(), signal.SIGKILL)

    monkeypatch.setattr("kengerkit.http.HttpClient.post", lambda *_, **__: threading.Event().wait())
    assert run_forked(job) == 3


def test_a_new_kind_of_failure_and_a_flush_are_reported_immediately(site, monkeypatch):
    monkeypatch.setattr("kengerkit._calls.reporter.REPORT_INTERVAL", 10 * LIMIT)
    monkeypatch.setattr("kengerkit._process.exits.EXIT_TIMEOUT", LIMIT)
    site.serve()
    site.serve("v2")
    view = site.view()
    site.start_rollout(view, "--manual")

    def call(method, status):
        with view.call(method) as call:
            call.status = status

    call("GET", 200)
    view.flush()
    eventually(site.counts, (1, 0, 0))
    call("GET", 404)
    eventually(site.counts, (2, 0, 1))
    call("POST", 500)
    eventually(site.counts, (3, 1, 1))
    view.close()
    view.flush()


def test_the_registry_can_ask_for_fewer_reports(site, monkeypatch):
    site.serve()
    site.serve("v2")
    view = site.view()
    site.start_rollout(view, "--manual")
    sent_at = []

    def post(_self, _path, report, **_):
        if report["ns"] == site.ns:
            sent_at.append(time.monotonic())
        return {"data": {"interval_seconds": 2}}

    monkeypatch.setattr("kengerkit.http.HttpClient.post", post)
    session = view.session()
    wait_until("two reports", lambda: session.get("/") and len(sent_at) >= 2)
    assert sent_at[1] - sent_at[0] >= 2


def test_reports_are_rare_and_have_nothing_of_a_request(site, monkeypatch):
    site.serve()
    site.serve("v2")
    view = site.view()
    site.start_rollout(view, "--manual")
    reports = []

    def post(_self, _path, report, **_):
        # The reporter of an earlier test may still send its last one.
        if report["ns"] == site.ns:
            reports.append((time.monotonic(), report))
        raise requests.ConnectionError

    monkeypatch.setattr("kengerkit.http.HttpClient.post", post)
    sessions = [view.session(), site.view().session()]
    wait_until("three reports", lambda: [it.post("/secret", data="secret") for it in sessions] and len(reports) >= 3)

    assert all(later[0] - earlier[0] >= 1 for earlier, later in zip(reports, reports[1:]))
    assert "secret" not in repr(reports)


def test_calls_of_many_kinds_take_several_reports(site):
    site.register(1, "v1")
    site.register(2, "v2")
    view = site.view()
    site.start_rollout(view, "--manual")

    for method, status in itertools.product(["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD"], range(200, 300)):
        with view.call(method) as call:
            call.status = status
    eventually(site.counts, (600, 0, 0))


def test_a_call_never_waits_for_a_state():
    with contextlib.closing(KengerClient(f"127.0.0.1:{free_port()}", TOKEN, LIMIT).discover("web")) as view:
        with pytest.raises(NoNodeError, match="not loaded yet"):
            view.call()
        assert view._follower._first_read is None


def test_a_failing_version_is_rolled_back_without_a_gateway_but_not_by_a_read_token(site, caplog):
    site.serve()
    site.serve("v2", status=500)
    monitor = site.view(site.cluster.token(f"{site.ns}-monitor", "read")).wait()
    with pytest.raises(subprocess.CalledProcessError, match="status 73"):
        site.start_rollout(monitor)

    view = site.view(site.cluster.token(site.ns, "register", "--ns", "shop", "--read-ns", site.ns)).wait()
    site.start_rollout(view)
    session = monitor.session()
    wait_until("its report is rejected", lambda: session.post("/") is not None and "needs the role" in caplog.text)
    eventually(site.counts, (0, 0, 0))

    session = view.session()
    eventually(lambda: [session.post("/") for _ in range(20)] and site.status()["rollouts"][0]["state"], "rolled_back")
    assert "POST (direct calls)" in site.status()["rollouts"][0]["reason"]
