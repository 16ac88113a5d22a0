"""Records what a gateway has learned from requests, which it stores since release 0.6, and checks that it is kept."""

from __future__ import annotations

import subprocess
import threading
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from front_door import HTTP_PORT, UPLOADED_HOST
from launcher import TIMEOUT_SECONDS, eventually
from member import Member

NODE = ("127.0.0.2", 15020)
VISITED_PAGE = "catalog"
BODY = b"<h1>Catalog</h1>"


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Cache-Control", "public, max-age=3600")
        self.send_header("Content-Length", str(len(BODY)))
        self.end_headers()
        self.wfile.write(BODY)

    def log_message(self, *_: object) -> None:
        pass


def populate(member: Member) -> None:
    host, port = NODE
    member.call("upstream/node/register", {"ns": "visited", "host": host, "port": port, "metadata": {"version": "v1"}})
    member.ctl("route", "set", f"{UPLOADED_HOST}/{VISITED_PAGE}", "visited", "--allow-http")
    member.ctl("policy", "set", "visited", f"--replay=/{VISITED_PAGE}")


def visit(gateway_host: str, file: Path) -> None:
    def is_stored_after_a_visit() -> bool:
        # Without credentials, which would make the page private.
        with closing(HTTPConnection(gateway_host, HTTP_PORT, TIMEOUT_SECONDS)) as connection:
            connection.request("GET", f"/{VISITED_PAGE}", headers={"Host": UPLOADED_HOST, "Accept": "text/html"})
            connection.getresponse().read()
        return VISITED_PAGE in file.read_text()

    with ThreadingHTTPServer(NODE, Page) as node:
        threading.Thread(target=node.serve_forever, daemon=True).start()
        eventually(is_stored_after_a_visit)
        node.shutdown()


def assert_kept(gateway: subprocess.Popen[bytes], file: Path) -> None:
    """Stops the gateway, which then writes what it has loaded. Unlike a URL, the host never expires."""
    file.unlink()
    gateway.terminate()
    gateway.wait(TIMEOUT_SECONDS)
    assert UPLOADED_HOST in file.read_text()
