"""Stores a webhook, which exists since release 0.5, and stands in for its receiver."""

from __future__ import annotations

import hmac
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from launcher import eventually
from member import Member
from stored import flatten

# A recording names its receiver, so this address is fixed.
HOST = "127.0.0.15"
PORT = 14080
TARGET = "/hook?key=sealed"
SECRET = "signing-secret"


def populate(member: Member) -> None:
    settings = {"url": f"http://{HOST}:{PORT}{TARGET}", "secret": SECRET, "events": ["rollouts", "problems"]}
    member.call("webhook/set", {**settings, "delay_seconds": 1})


def registry_content(member: Member) -> dict[str, Any]:
    return flatten({"webhook": member.call("webhook/status")})


@contextmanager
def listening_receiver() -> Iterator[list[dict[str, Any]]]:
    """Yields the list of the messages that have the right URL and signature."""
    messages: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            signature = f"sha256={hmac.new(SECRET.encode(), body, 'sha256').hexdigest()}"
            if (self.path, self.headers["X-Kenger-Signature"]) == (TARGET, signature):
                messages.append(json.loads(body))
            self.send_response(204)
            self.end_headers()

    # A concurrent run may have the address for a moment.
    with eventually(lambda: ThreadingHTTPServer((HOST, PORT), Handler)) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield messages
        finally:
            server.shutdown()
