"""Records the end of a healthy node, which a gateway caches since release 0.9, and checks that it is kept."""

from __future__ import annotations

import json
import shutil
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from launcher import ADMIN_PORT, PROXY_PORT, fetch, new_host, request, wait_until
from member import Member

NAMESPACE = "ended"
NODE = ("127.0.0.2", 15021)


@contextmanager
def listening_node(status: int) -> Iterator[None]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(NODE, Handler) as node:
        threading.Thread(target=node.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            node.shutdown()


def visit(gateway_host: str) -> int:
    with request(f"{gateway_host}:{PROXY_PORT}", "GET", "/") as response:
        return response.status


def check_status(gateway_host: str) -> object:
    (node,) = json.loads(fetch(f"{gateway_host}:{ADMIN_PORT}", f"/health?ns={NAMESPACE}"))["nodes"]
    return node.get("check_status")


def record(member: Member, file: Path) -> None:
    member.call("upstream/node/register", {"ns": NAMESPACE, "host": NODE[0], "port": NODE[1]})
    with listening_node(200):
        host, _ = member.gateway(NAMESPACE)
        wait_until("the node serves", lambda: visit(host) == 200)
        # A gateway that has just started forwards requests before its first check.
        wait_until("the node has passed a check", lambda: check_status(host) == 200)

    cache = member.cache_file(host)
    wait_until(
        "the end is cached", lambda: visit(host) != 200 and cache.exists() and "passed_nodes" in cache.read_text()
    )
    shutil.copyfile(cache, file)


def assert_another_program_gets_nothing(file: Path, directory: Path) -> None:
    """The registry is down, so only the cache knows that the node used to respond with 200."""
    member = Member(directory)
    host = new_host()
    shutil.copyfile(file, member.cache_file(host))

    with closing(member), listening_node(404):
        member.gateway(NAMESPACE, host)
        wait_until("the check is judged", lambda: b"another program" in fetch(f"{host}:{ADMIN_PORT}", "/health"))
        assert visit(host) == 502
