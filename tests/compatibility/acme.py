"""Records an ACME account, a certificate and an unfinished order, and stands in for their CA afterwards."""

from __future__ import annotations

import base64
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from front_door import HTTP_PORT, LIFETIME_DAYS
from launcher import TIMEOUT_SECONDS, Processes, environment, eventually, fetch
from member import Member
from stored import NAMESPACE

# A recording names its CA, so this address is fixed.
CA_HOST = "127.0.0.14"
CA_PORT = 14000
CA_URL = f"https://{CA_HOST}:{CA_PORT}"
DNS = f"{CA_HOST}:14053"
DNS_MANAGEMENT = f"{CA_HOST}:14055"

ISSUED_HOST = "issued.test"
PENDING_HOST = "pending.test"


def start_pebble(processes: Processes, server_pem: Path, gateway_host: str) -> None:
    """Starts Let's Encrypt's test CA, for which all names resolve to the gateway."""
    settings = {
        "listenAddress": f"{CA_HOST}:{CA_PORT}",
        "httpPort": HTTP_PORT,
        "certificate": str(server_pem),
        "privateKey": str(server_pem),
        "certificateValidityPeriod": LIFETIME_DAYS * 86_400,
    }
    config = processes.directory / "pebble.json"
    config.write_text(json.dumps({"pebble": settings}))

    dns = [f"-dns01={DNS}", f"-management={DNS_MANAGEMENT}", f"-defaultIPv4={gateway_host}", "-defaultIPv6="]
    processes.spawn("dns", "pebble-challtestsrv", *dns, "-http01=", "-https01=", "-tlsalpn01=")
    variables = environment(PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0")
    processes.spawn("pebble", "pebble", f"-config={config}", f"-dnsserver={DNS}", env=variables)
    eventually(lambda: socket.create_connection((CA_HOST, CA_PORT)).close(), None)


def populate(member: Member, server_pem: Path, gateway_host: str) -> None:
    """Orders a certificate for `ISSUED_HOST`, and leaves the order for `PENDING_HOST` in its validation."""
    start_pebble(member, server_pem, gateway_host)
    eventually(lambda: fetch(DNS_MANAGEMENT, "/add-a", {"host": PENDING_HOST, "addresses": [CA_HOST]}), b"")

    flags = [f"--directory={CA_URL}/dir", f"--directory-ca={server_pem}", "--email=operator@shop.test"]
    member.ctl("acme", "enable", "--agree-terms", *flags, f"--probe-address={gateway_host}:{HTTP_PORT}")
    member.ctl("route", "set", ISSUED_HOST, NAMESPACE, "--wait")
    member.ctl("cert", "renew", ISSUED_HOST, "--wait")

    # The CA's request for the challenge arrives here, and gets no response.
    listener = member.enter_context(socket.create_server((CA_HOST, HTTP_PORT)))
    listener.settimeout(TIMEOUT_SECONDS)
    member.ctl("route", "set", PENDING_HOST, NAMESPACE)
    member.enter_context(listener.accept()[0])


@contextmanager
def listening_ca(server_pem: Path) -> Iterator[list[dict[str, Any]]]:
    """Listens at the CA's address, and fails all signed requests. Yields the list of their JWS headers."""
    headers: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_HEAD(self) -> None:
            self.respond(200, b"")

        def do_GET(self) -> None:
            directory = {name: f"{CA_URL}/{name}" for name in ["newNonce", "newAccount", "newOrder"]}
            self.respond(200, json.dumps(directory).encode())

        def do_POST(self) -> None:
            signed = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            headers.append(json.loads(base64.urlsafe_b64decode(signed["protected"] + "==")))
            self.respond(503, b"")

        def respond(self, status: int, body: bytes) -> None:
            self.send_response(status)
            self.send_header("Replay-Nonce", "nonce")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server_pem)

    # A concurrent run may have the address for a moment.
    with eventually(lambda: ThreadingHTTPServer((CA_HOST, CA_PORT), Handler)) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield headers
        finally:
            server.shutdown()
