"""The same releases through a gateway, the session and `call()`: no broken one finishes, and every good one does."""

import ast
import asyncio
import contextlib
import itertools
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests
from launcher import ADMIN_TOKEN, PROXY_PORT, ROOT, Cluster, eventually, new_host

QUICK = ["--steps", "25,100", "--step-time", "5s", "--bake-time", "15s", "--warm-up", "1s"]
CALLS_PER_SECOND = 25
ENDS = ("done", "rolled_back", "blocked")

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
ERROR = b"HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n"
MARKED = b"HTTP/1.1 200 OK\r\nKenger-Outcome: failure\r\nContent-Length: 2\r\n\r\nok"
CUT = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\nConnection: close\r\n\r\nok"


def works(*_):
    return OK


def fails_every(count):
    return lambda _, number: ERROR if number % count == count - 1 else OK


#: How v1 and v2 respond to a POST, given its path and number, and whether v2 must be released.
RELEASES = {
    "good": (works, works, True),
    "flaky": (fails_every(100), fails_every(100), True),
    "good-beside-stopped": (works, works, True),
    "marked": (works, lambda *_: MARKED, False),
    "cut": (works, lambda *_: CUT, False),
    "refunds": (works, lambda path, _: ERROR if path == "/refund" else OK, False),
    "fifth-beside-stopped": (works, fails_every(5), False),
}


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "sdk/python/src")
    with Cluster(tmp_path, size=1) as cluster:
        yield cluster


def serve(cluster, ns, version, respond):
    numbers = itertools.count()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            self.wfile.write(OK)

        def do_POST(self):
            response = respond(self.path, next(numbers))
            self.wfile.write(response)
            self.close_connection = response == CUT

    server = cluster.enter_context(ThreadingHTTPServer((new_host(), 0), Handler))
    threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
    cluster.callback(server.shutdown)
    host, port = server.server_address
    node = {"ns": ns, "host": host, "port": port, "ttl_seconds": 3600, "metadata": {"version": version}}
    cluster.call("upstream/node/register", node)


def deploy(cluster, ns, stable, canary):
    serve(cluster, ns, "v1", stable)
    if ns.endswith("stopped"):
        node = {"ns": ns, "host": new_host(), "port": 1, "metadata": {"version": "v1"}}
        cluster.call("upstream/node/register-static", node)
    cluster.ctl("split", "set", ns, "v1")
    for _ in range(2):
        serve(cluster, ns, "v2", canary)


def view_of(cluster, ns):
    from kengerkit import KengerClient

    return cluster.enter_context(KengerClient(cluster.urls, ADMIN_TOKEN, cache_dir="off").discover(ns)).wait()


def by_gateway(cluster, names):
    host = new_host()
    ports = dict(zip(names, itertools.count(PROXY_PORT + 10)))
    cluster.gateway(names[0], host, [f"--listen={host}:{port}={ns}" for ns, port in ports.items()])

    def sender(port):
        session = requests.Session()
        return lambda path: session.post(f"http://{host}:{port}{path}", timeout=10)

    return {ns: sender(port) for ns, port in ports.items()}


def by_session(cluster, names):
    def sender(session):
        return lambda path: session.post(path, stream=True, timeout=10).content

    return {ns: sender(view_of(cluster, ns).session()) for ns in names}


def by_call(cluster, names, sets_response=True):
    def sender(view):
        session = requests.Session()

        def send(path):
            with view.call("POST") as call:
                response = session.post(f"http://{call.node.address}{path}", timeout=10)
                if sets_response:
                    call.response = response

        return send

    return {ns: sender(view_of(cluster, ns)) for ns in names}


def keep_sending(cluster, send):
    """Every 50th call is a refund."""
    stop = threading.Event()

    def run():
        for number in itertools.count():
            if stop.wait(1 / CALLS_PER_SECOND):
                return
            with contextlib.suppress(OSError):
                send("/refund" if number % 50 == 0 else "/charge")

    thread = threading.Thread(target=run)
    thread.start()
    cluster.callback(thread.join)
    cluster.callback(stop.set)
    return stop


def rollouts(cluster):
    return {listed["ns"]: listed["rollouts"][0] for listed in cluster.call("upstream/rollout/list")}


def start(cluster, ns, *flags):
    """A view counts as a caller only after its first call."""

    def has_started():
        with contextlib.suppress(Exception):
            return cluster.ctl("rollout", "start", ns, "--to", "v2", *QUICK, *flags)

    eventually(has_started)


@pytest.mark.parametrize("way", [by_gateway, by_session, by_call])
def test_only_good_releases_finish(own, way):
    for ns, (stable, canary, _) in RELEASES.items():
        deploy(own, ns, stable, canary)
    stops = {ns: keep_sending(own, send) for ns, send in way(own, list(RELEASES)).items()}
    for ns in RELEASES:
        start(own, ns)

    def released():
        time.sleep(1)
        states = {ns: it["state"] for ns, it in rollouts(own).items()}
        ended = {ns for ns, state in states.items() if state in (ENDS[:2] if RELEASES[ns][2] else ENDS)}
        for ns in ended:
            stops[ns].set()
        return ended == set(RELEASES) and {ns: state == "done" for ns, state in states.items()}

    outcome = eventually(released, timeout_seconds=600)
    print(*(f"{ns}: {it['state']}: {it['reason']}" for ns, it in rollouts(own).items()), sep="\n")
    assert outcome == {ns: is_good for ns, (*_, is_good) in RELEASES.items()}


def test_calls_without_a_status_block_a_release_also_beside_checks(own):
    deploy(own, "pay", works, lambda *_: ERROR)
    own.gateway("pay")
    keep_sending(own, by_call(own, ["pay"], sets_response=False)["pay"])
    start(own, "pay", "--check", "/")
    eventually(lambda: rollouts(own)["pay"]["state"], "blocked")
    assert "set `call.response`" in rollouts(own)["pay"]["reason"]


def test_a_monitor_does_not_stand_in_for_unseen_callers(own):
    deploy(own, "pay", works, lambda *_: ERROR)
    host, _ = own.gateway("pay")
    view_of(own, "pay").pick()
    for path in ["/", "/api/status", "/healthz"]:
        keep_sending(own, lambda _, path=path: requests.get(f"http://{host}:{PROXY_PORT}{path}", timeout=10))
    start(own, "pay", "--check", "/")
    eventually(lambda: rollouts(own)["pay"]["state"], "blocked")
    assert "direct callers that report no outcomes" in rollouts(own)["pay"]["reason"]


def test_a_block_outlasts_the_restart_of_the_only_member_until_an_operator_decides(own):
    is_broken = True
    deploy(own, "pay", works, lambda path, _: ERROR if is_broken and path == "/refund" else OK)
    keep_sending(own, by_session(own, ["pay"])["pay"])
    start(own, "pay")
    eventually(lambda: rollouts(own)["pay"]["state"], "blocked")

    is_broken = False
    own.kill_member(0)
    own.start()
    eventually(lambda: "has lost their counts" in rollouts(own)["pay"]["reason"])
    time.sleep(5)
    assert rollouts(own)["pay"]["state"] == "blocked"

    own.ctl("rollout", "resume", "pay")
    eventually(lambda: rollouts(own)["pay"]["state"], "done")


def test_the_example_for_httpx_survives_a_node_that_is_starting(own):
    import httpx
    from kengerkit import KengerClient

    serve(own, "payments", "v1", works)
    own.call("upstream/node/register", {"ns": "payments", "host": new_host(), "port": 1, "metadata": {"version": "v1"}})
    manual = (ROOT / "docs/direct-calls.md").read_text()
    example = next(code for code in re.findall(r"```python\n(.*?)```", manual, re.DOTALL) if "httpx" in code)

    async def statuses():
        async with httpx.AsyncClient() as http:
            scope = {"client": KengerClient(own.urls, ADMIN_TOKEN, cache_dir="off"), "http": http, "httpx": httpx}
            await eval(compile(example, "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope)
            with contextlib.closing(scope["payments"]):
                return {(await scope["charge"](None)).status_code for _ in range(30)}

    assert asyncio.run(statuses()) == {200}
