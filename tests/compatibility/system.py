"""Runs a member and a gateway of any release on a private loopback address."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

TOKEN = "compatibility-token"
TIMEOUT_SECONDS = 60
API_PORT = 15000
PEER_PORT = 15001
PROXY_PORT = 15002
ADMIN_PORT = 15003


def environment(**variables: str) -> dict[str, str]:
    """Returns an environment without the caller's Kenger or proxy settings."""
    return {"PATH": os.environ["PATH"], **variables}


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with suppress(ConnectionError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(f"not within {TIMEOUT_SECONDS} s: {what}")


class System:
    """Uses only flags that every release has."""

    def __init__(self, kenger: Path, directory: Path, engine: str = "sled") -> None:
        self.kenger = kenger
        self.engine = engine
        self.data_dir = directory / "data"
        self.cache_file = directory / "gateway.cache"
        # Process ids have at most 22 bits, so concurrent runs get different addresses.
        self.host = "127." + ".".join(map(str, (os.getpid() | 1 << 23).to_bytes(3, "big")))

    def member(self, *flags: str) -> AbstractContextManager[None]:
        return self._running(API_PORT, "serve", *self._member_flags(), *flags)

    def gateway(self, namespace: str) -> AbstractContextManager[None]:
        return self._running(
            ADMIN_PORT,
            "gateway",
            f"--registry=http://{self.host}:{API_PORT}",
            f"--token={TOKEN}",
            f"--listen={self.host}:{PROXY_PORT}={namespace}",
            f"--admin={self.host}:{ADMIN_PORT}",
            f"--cache-file={self.cache_file}",
        )

    def restore(self, backup: Path) -> None:
        command = [str(self.kenger), "restore", str(backup), "--yes", *self._member_flags()]
        subprocess.run(command, env=environment(), check=True, timeout=TIMEOUT_SECONDS)

    @contextmanager
    def request(self, port: int, method: str, path: str, body: object = None) -> Iterator[http.client.HTTPResponse]:
        connection = http.client.HTTPConnection(self.host, port, timeout=TIMEOUT_SECONDS)
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            yield connection.getresponse()
        finally:
            connection.close()

    def fetch(self, port: int, path: str, body: object = None) -> bytes:
        """Sends a GET, or a POST if there is a body. Any status but 200 is an error."""
        with self.request(port, "GET" if body is None else "POST", path, body) as response:
            content = response.read()
            if response.status != 200:
                raise ConnectionError(f"{path}: {response.status} {content!r}")
            return content

    def call(self, path: str, body: object = None) -> Any:
        """Calls the member's API and returns `data`."""
        return json.loads(self.fetch(API_PORT, f"/api/{path}", body))["data"]

    def has_endpoint(self, port: int, method: str, path: str) -> bool:
        # No endpoint accepts an empty string as its body, so the probe changes nothing.
        with self.request(port, method, path, "" if method == "POST" else None) as response:
            return response.status != 405 and not (response.status == 404 and b"path_not_found" in response.read())

    def _member_flags(self) -> list[str]:
        return [
            f"--data-dir={self.data_dir}",
            f"--store={self.engine}",
            f"--token={TOKEN}",
            f"--listen-api={self.host}:{API_PORT}",
            f"--listen-peer={self.host}:{PEER_PORT}",
            "--node-ttl=1h",
            "--node-delete-after=2h",
        ]

    @contextmanager
    def _running(self, probe_port: int, *arguments: str) -> Iterator[None]:
        with subprocess.Popen([self.kenger, *arguments], env=environment()) as process:

            def is_ready() -> bytes:
                if process.poll() is not None:
                    raise RuntimeError(f"kenger {arguments[0]} exited with {process.returncode}")
                return self.fetch(probe_port, "/readyz")

            try:
                wait_until(f"kenger {arguments[0]} is ready", is_ready)
                yield
                process.terminate()
                process.wait(TIMEOUT_SECONDS)
            finally:
                process.kill()
