"""How calls end: by the cases that gateways and the Rust SDK pass too, and with each way to read a response."""

import asyncio
import contextlib
import gc
import json
import shutil
import socketserver
import threading
import time
import urllib.request
from pathlib import Path

import aiohttp
import pytest
import requests
from conftest import LIMIT, free_port
from launcher import eventually
from test_calls import Site

from kengerkit._calls import reporter as _reporter
from kengerkit._calls import unreachable

pytestmark = pytest.mark.xdist_group("outcomes")
CASES = json.loads((Path(__file__).parents[2] / "contract/discovery/outcomes.json").read_text())
RESPONSES = {
    "/chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
    "/broken-chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
    "/whole": b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
    "/cut": b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok",
    "/stalls": b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok",
    "/marked": b"HTTP/1.1 200 OK\r\nkenger-outcome: failure\r\nContent-Length: 2\r\n\r\nok",
}


def wire(case):
    if "status" not in case:
        return b""
    marks = "".join(f"Kenger-Outcome: {value}\r\n" for value in case.get("kenger_outcome", []))
    body = "" if case["status"] in (204, 304) else "ok"
    length = len(body) + (case["transfer"] == "broken")
    return f"HTTP/1.1 {case['status']} X\r\n{marks}Content-Length: {length}\r\n\r\n{body}".encode()


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        path = self.rfile.readline().split()[1].decode()
        while self.rfile.readline().strip():
            pass
        response = RESPONSES.get(path) or wire(CASES[int(path[1:])])
        self.wfile.write(response.replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
        if path == "/stalls":
            self.rfile.read()


@pytest.fixture(scope="module")
def view(cluster):
    with Site(cluster, "outcomes") as site:
        for version in ["v1", "v2"]:
            server = site.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            site.callback(server.shutdown)
            site.register(server.server_address[1], version)
        view = site.view()
        site.start_rollout(view, "--manual")
        yield view


@pytest.fixture
def outcomes(monkeypatch):
    """Keeps them from the rollout, which would end."""
    ended = []

    def end(reporter, call, outcome, _is_rerouted):
        del reporter._in_flight[call]
        ended.append(outcome)

    monkeypatch.setattr(_reporter.Reporter, "end", end)
    return ended


def by_session(view, path):
    view.session().get(path, allow_redirects=False, timeout=LIMIT)


def by_streaming_session(view, path):
    with view.session().get(path, allow_redirects=False, stream=True, timeout=LIMIT) as response:
        list(response.iter_content(1))


def by_call(view, path):
    with view.call("GET") as call:
        url = f"http://{call.node.address}{path}"
        call.response = requests.get(url, allow_redirects=False, stream=True, timeout=LIMIT)
        _ = call.response.content


def by_aiohttp(view, path):
    async def get():
        with view.call("GET") as call:
            async with aiohttp.request("GET", f"http://{call.node.address}{path}", allow_redirects=False) as response:
                call.response = response
                await response.read()

    asyncio.run(get())


@pytest.mark.parametrize("send", [by_session, by_streaming_session, by_call, by_aiohttp])
def test_outcomes_follow_the_contract(view, outcomes, send):
    for number in range(len(CASES)):
        with contextlib.suppress(requests.RequestException, aiohttp.ClientError):
            send(view, f"/{number}")
    assert dict(zip((case["name"] for case in CASES), outcomes)) == {case["name"]: case["outcome"] for case in CASES}


def test_a_call_takes_the_response_of_urllib_and_rejects_other_values(view, outcomes):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with view.call("GET") as call, opener.open(f"http://{call.node.address}/marked") as response:
        call.response = response
    assert outcomes == ["server_error"]

    with pytest.raises(TypeError, match="not int"):
        view.call().response = 200


@pytest.mark.parametrize(
    "read",
    [
        lambda response: response.content,
        lambda response: list(response.iter_lines()),
        lambda response: response.raw.read(),
        lambda response: shutil.copyfileobj(response.raw, type("Sink", (), {"write": lambda *_: None})()),
    ],
    ids=["content", "lines", "raw", "copy"],
)
def test_a_streamed_call_ends_with_its_body(view, outcomes, read):
    session = view.session()
    for path in ["/whole", "/chunks", "/cut", "/broken-chunks", "/stalls"]:
        known = len(outcomes)
        with session.get(path, stream=True, timeout=(LIMIT, 0.5 if path == "/stalls" else LIMIT)) as response:
            assert len(outcomes) == known
            with contextlib.suppress(Exception):
                read(response)
    assert outcomes == ["success", "success", "broken_body", "broken_body", "stalled_body"]


def test_a_stream_that_is_closed_or_dropped_is_no_failure(view, outcomes):
    session = view.session()
    session.get("/stalls", stream=True).close()
    session.get("/stalls", stream=True)
    gc.collect()
    assert outcomes == ["interrupted"] * 2


def test_a_view_avoids_a_node_after_a_failed_connection_within_its_version(cluster, monkeypatch):
    def picks():
        return {view.pick().port for _ in range(200)}

    def fail_at(port):
        while (call := view.call()).node.port != port:
            pass
        with pytest.raises(requests.ConnectionError), call:
            requests.get(f"http://{call.node.address}/")

    with Site(cluster, "avoided") as site:
        dead, last = free_port(), free_port()
        alive = site.serve().server_port
        site.register(dead)
        site.register(last, "v2")
        view = site.view().wait()

        fail_at(dead)
        fail_at(last)
        assert picks() == {alive, last}

        cluster.call("upstream/node/deregister", {"ns": site.ns, "host": "127.0.0.1", "port": dead})
        site.register(dead)
        eventually(picks, {alive, last, dead})

        fail_at(dead)
        later = time.monotonic() + unreachable.AVOIDED_FOR
        monkeypatch.setattr(unreachable, "time", type("Clock", (), {"monotonic": lambda: later}))
        assert [view.pick().port for _ in range(200)].count(dead) == 1
