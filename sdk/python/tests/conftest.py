"""Registries for the tests: a small one in this process, and a real cluster."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Callable
from urllib.parse import parse_qs, urlsplit

import pytest
import requests
from launcher import ADMIN_TOKEN, KENGER, Cluster, wait_until

TOKEN = ADMIN_TOKEN
#: Seconds until something that a test waits for must have happened, even on a busy machine.
LIMIT = 60.0
TLS_HANDSHAKE = b"\x16"
SERVICES = Path(__file__).parent / "services"


def free_port() -> int:
    """Returns a port that refuses connections until a server binds it. No other test is given it."""
    reservation = socket.socket()
    atexit.register(reservation.close)
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return int(reservation.getsockname()[1])


@dataclass
class FakeRegistry:
    """One member with the answers of the real registry, which the tests can change."""

    port: int = 0
    ttl_seconds: int = 30
    #: The last part of each path, with the body and the time.
    requests: list[tuple[str, dict[str, Any], float]] = field(default_factory=list)
    #: Bodies of registrations by address.
    nodes: dict[tuple[str, str, int], dict[str, Any]] = field(default_factory=dict)
    #: Status and body for requests whose path ends with the key. The body of a 307 is its location.
    answers: dict[str, tuple[int, Any]] = field(default_factory=dict)
    #: While it is false, the gateways of this registry have requests under way to each node.
    is_drained: bool = True
    #: Requests over open connections get no answer.
    is_away: bool = False
    #: Requests get no answer before the registry ends.
    hangs: bool = False
    #: With a context, the port also accepts TLS.
    tls: ssl.SSLContext | None = None
    #: The path under which a proxy serves this registry. Other paths are not found.
    prefix: str = ""
    #: The scheme and the Authorization header of each request.
    authorizations: list[tuple[str, str | None]] = field(default_factory=list)

    def paths(self) -> list[str]:
        return [path for path, _, _ in self.requests]

    def count(self, path: str) -> int:
        return self.paths().count(path)

    def answer(self, path: str, body: dict[str, Any]) -> tuple[int, Any]:
        name = path.partition("?")[0].rpartition("/")[2]
        if name == "register" and body.get("if_revision"):
            return error(409, "revision_mismatch")
        self.requests.append((name, body, time.monotonic()))
        if name in self.answers:
            return self.answers[name]
        if "/node/list" in path:
            wanted = parse_qs(urlsplit(path).query).get("ns")
            nodes = [node for node in list(self.nodes.values()) if not wanted or node["ns"] in wanted]
            return ok([{**node, "last_heartbeat": str(self.count("heartbeat"))} for node in nodes])
        address = (body.get("ns", ""), body.get("host", ""), body.get("port", 0))
        if name == "register":
            self.nodes[address] = body
            return ok({"status": "online"})
        if address not in self.nodes:
            return error(404, "node_not_found")
        if name == "deregister":
            del self.nodes[address]
        if name == "drain":
            if not self.is_drained:
                time.sleep(float(body["wait"].removesuffix("ms")) / 1000)
            return ok({"drained": self.is_drained})
        return ok({"status": "online", "ttl_seconds": self.ttl_seconds})

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"


def ok(data: Any) -> tuple[int, Any]:
    return 200, {"code": 0, "message": "ok", "data": data}


def error(status: int, name: str) -> tuple[int, Any]:
    return status, {"code": status, "error": name, "message": f"it is {name}", "data": None}


@contextlib.contextmanager
def fake_registry(port: int = 0, host: str = "127.0.0.1") -> Iterator[FakeRegistry]:
    registry = FakeRegistry()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            if self.request.recv(1, socket.MSG_PEEK) != TLS_HANDSHAKE:
                super().handle()
            elif registry.tls is None:
                self.request.recv(1 << 16)
                self.request.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            else:
                with contextlib.suppress(OSError), registry.tls.wrap_socket(self.request, True) as self.request:
                    self.setup()
                    super().handle()

        def do_GET(self) -> None:
            self.do_POST()

        def do_POST(self) -> None:
            while registry.hangs and not registry.is_away:
                time.sleep(0.05)
            if registry.is_away:
                self.close_connection = True
                return
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "{}")
            scheme = "https" if isinstance(self.request, ssl.SSLSocket) else "http"
            registry.authorizations.append((scheme, self.headers["Authorization"]))
            if self.path == f"{registry.prefix}/healthz":
                status, answer = ok({"status": "up"})
            elif registry.prefix and not self.path.startswith(f"{registry.prefix}/api/"):
                status, answer = 404, b"Not Found"
            elif self.headers["Authorization"] == f"Bearer {TOKEN}" or self.path.endswith("/api/tls/ca"):
                status, answer = registry.answer(self.path, body)
            else:
                status, answer = error(401, "unauthenticated")
            text = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
            with contextlib.suppress(OSError):
                self.send_response(status)
                if status == 307:
                    self.send_header("Location", answer)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer((host, port), Handler) as server:
        server.daemon_threads = True
        registry.port = server.server_address[1]
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield registry
        registry.is_away = True
        server.shutdown()


@pytest.fixture(autouse=True)
def cache_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Keeps the saved views of the tests apart."""
    monkeypatch.setenv("KENGER_CACHE_DIR", str(tmp_path / "cache"))
    return tmp_path / "cache" / f"kengerkit-{os.getuid()}"


@pytest.fixture
def registry() -> Iterator[FakeRegistry]:
    with fake_registry() as registry:
        yield registry


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three real members, which the tests of one file share."""
    if not KENGER.exists():
        pytest.skip(f"there is no {KENGER}; run `cargo build`, or set KENGER_BIN")
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@dataclass
class Service:
    process: subprocess.Popen[bytes]
    port: int
    environment: dict[str, str]

    def ask(self) -> int | None:
        """Returns the id of the worker that answers, or None without an answer."""
        try:
            answer = requests.get(f"http://127.0.0.1:{self.port}/", timeout=LIMIT)
        except requests.RequestException:
            return None
        return int(answer.text) if answer.ok else None


Serve = Callable[..., Service]


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Serve]:
    """Starts services in `services/` as processes, with `python -m`. PORT in an argument stands for the port."""
    started: list[Service] = []

    def serve(
        registry: str,
        arguments: list[str],
        processes: int = 1,
        namespace: str = "web",
        port: int = 0,
        host: str = "127.0.0.1",
    ) -> Service:
        port = port or free_port()
        # Each process that registers leaves a file there.
        folder = tmp_path / "started"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        command = [sys.executable, "-m", *(argument.replace("PORT", str(port)) for argument in arguments)]
        environment = {
            **os.environ,
            # gunicorn writes files there.
            "HOME": str(tmp_path),
            "TMPDIR": str(tmp_path),
            "STARTED": str(folder),
            "REGISTRY": registry,
            "KENGER_REGISTRY_NAMESPACE": namespace,
            "KENGER_REGISTRY_HOST": host,
            "KENGER_REGISTRY_PORT": str(port),
            "KENGER_REGISTRY_HEALTH_PATH": "/",
            "KENGER_REGISTRY_VERSION": "kit",
            "KENGER_REGISTRY_HEARTBEAT_INTERVAL": "1",
            # Tests end a drain by an event. gunicorn kills its workers after 30 s.
            "KENGER_REGISTRY_DRAIN_TIMEOUT": "20",
        }
        process = subprocess.Popen(command, cwd=SERVICES, env=environment, start_new_session=True)
        service = Service(process, port, environment)
        started.append(service)
        wait_until("all workers have started", lambda: len(list(folder.iterdir())) >= processes)
        wait_until("the service answers", service.ask)
        return service

    yield serve
    for service in started:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(service.process.pid, signal.SIGKILL)
        service.process.wait()
