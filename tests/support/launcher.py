"""Runs members and gateways for the Python tests, on private loopback addresses."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
BIN_DIR = Path(os.environ.get("KENGER_BIN_DIR", ROOT / "target/debug"))
KENGER = Path(os.environ.get("KENGER_BIN", BIN_DIR / "kenger"))

# The services in sdk/python/tests/services use it too.
ADMIN_TOKEN = "defaultToken"
PEER_SECRET = "0123456789abcdef" * 4
# Long enough for a debug build on a busy machine.
TIMEOUT_SECONDS = 150
POLL_SECONDS = 0.05
# The number of lines that an error quotes from a log.
LOG_LINES = 20

API_PORT = 15000
PEER_PORT = 15001
PROXY_PORT = 15080
ADMIN_PORT = 15081

_host_numbers = itertools.count(1)
_Self = TypeVar("_Self", bound="Cluster")


def new_host() -> str:
    """Returns a loopback address that no concurrent test process uses."""
    pid = os.getpid()
    number = next(_host_numbers)
    return f"127.{128 + (pid >> 6) % 120}.{(pid % 64) * 4 + number // 250}.{number % 250 + 1}"


def environment(**variables: str) -> dict[str, str]:
    """Returns an environment without the caller's Kenger or proxy settings."""
    return {"PATH": os.environ["PATH"], **variables}


def wait_until(what: str, condition: Callable[[], object], timeout_seconds: float = TIMEOUT_SECONDS) -> None:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {timeout_seconds} s: {what}")
        time.sleep(POLL_SECONDS)


def eventually(read: Callable[[], Any], expected: object = True, timeout_seconds: float = TIMEOUT_SECONDS) -> Any:
    """Waits until `read` returns `expected`, or anything true, and returns that. I/O errors are retried."""
    value: object = None

    def matches() -> bool:
        nonlocal value
        try:
            value = read()
        except (OSError, subprocess.CalledProcessError) as error:
            value = error
            return False
        return bool(expected is True and value) or value == expected

    try:
        wait_until(f"the value is {expected!r}", matches, timeout_seconds)
    except AssertionError as error:
        raise AssertionError(f"{error}; the last one was {value!r}") from None
    return value


class Processes(ExitStack):
    """Kills the processes that it has started, with their children, when its `with` block ends."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory

    def spawn(self, name: str, *command: str | Path, **options: Any) -> subprocess.Popen[bytes]:
        """Starts a process that logs to NAME.log. `options` are those of `Popen`."""
        with (self.directory / f"{name}.log").open("a") as log:
            options = {"stdout": log, "stderr": log, "env": environment(), **options}
            process = subprocess.Popen(command, start_new_session=True, **options)

        def kill() -> None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

        self.callback(kill)
        return process

    def log_tail(self, name: str) -> str:
        lines = (self.directory / f"{name}.log").read_text(errors="replace").splitlines()
        return "\n".join(lines[-LOG_LINES:])


class Cluster(Processes):
    """Members, which run during a `with` block.

    Each of `flags` has the form `--name=value` and replaces a default. An empty value removes the flag.
    """

    def __init__(self, directory: Path, *flags: str, size: int = 3, kenger: Path = KENGER) -> None:
        super().__init__(directory)
        self.flags = flags
        self.kenger = kenger
        self.hosts = [new_host() for _ in range(size)]
        self.apis = [f"{host}:{API_PORT}" for host in self.hosts]
        self.urls = [f"http://{api}" for api in self.apis]
        #: The running members, by their index in `hosts`.
        self.members: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self: _Self) -> _Self:
        with ExitStack() as on_error:
            on_error.callback(self.close)
            self.start()
            on_error.pop_all()
        return self

    def start(self) -> None:
        """Starts the members that are not running, and waits until all are ready."""
        for index in range(len(self.hosts)):
            if index not in self.members:
                self.start_member(index)

        for index, process in self.members.items():
            self._wait_until_ready(f"member-{index}", process, self.apis[index])

    def start_member(self, index: int) -> None:
        self.members[index] = self.spawn(f"member-{index}", self.kenger, "serve", *self.member_arguments(index))

    def stop_member(self, index: int) -> None:
        member = self.members.pop(index)
        member.terminate()
        member.wait(TIMEOUT_SECONDS)

    def kill_member(self, index: int) -> None:
        member = self.members.pop(index)
        member.kill()
        member.wait()

    def data_dir(self, index: int) -> Path:
        return self.directory / f"member-{index}"

    def member_flags(self, index: int) -> dict[str, object]:
        """Returns the defaults, which a subclass may extend."""
        flags: dict[str, object] = {
            "--listen-api": self.apis[index],
            "--listen-peer": f"{self.hosts[index]}:{PEER_PORT}",
            "--data-dir": self.data_dir(index),
            "--token": ADMIN_TOKEN,
        }
        if len(self.hosts) == 1:
            return flags

        members = [f"{id}={host}:{PEER_PORT}@{host}:{API_PORT}" for id, host in enumerate(self.hosts, 1)]
        return flags | {
            "--member-id": index + 1,
            "--members": ",".join(members),
            "--peer-secret": PEER_SECRET,
            # Debug builds on a busy machine must not lose their leader.
            "--election-timeout-min": "1500ms",
            "--election-timeout-max": "3s",
        }

    def member_arguments(self, index: int) -> list[str]:
        flags = self.member_flags(index) | dict(flag.split("=", 1) for flag in self.flags)
        return [f"{name}={value}" for name, value in flags.items() if value != ""]

    def leader(self) -> int:
        """Returns the index of the leader, once there is one."""
        return int(eventually(lambda: self.call("cluster/status")["leader_id"])) - 1

    def cache_file(self, gateway_host: str) -> Path:
        return self.directory / f"{gateway_host}.cache"

    def gateway(
        self, namespace: str, host: str | None = None, flags: Sequence[str] = (), token: str = ADMIN_TOKEN
    ) -> tuple[str, subprocess.Popen[bytes]]:
        """Starts a gateway that serves the namespace on `PROXY_PORT`. Returns its host and process."""
        host = host or new_host()
        process = self.spawn(
            f"gateway-{host}",
            self.kenger,
            "gateway",
            f"--registry={','.join(self.urls)}",
            f"--token={token}",
            f"--listen={host}:{PROXY_PORT}={namespace}",
            f"--admin={host}:{ADMIN_PORT}",
            f"--cache-file={self.cache_file(host)}",
            "--workers=1",
            *flags,
        )
        self._wait_until_ready(f"gateway-{host}", process, f"{host}:{ADMIN_PORT}")
        return host, process

    @property
    def api(self) -> str:
        """The address of a running member."""
        return self.apis[min(self.members)]

    def call(self, path: str, body: object = None) -> Any:
        """Calls the API as an admin, and returns `data`."""
        return json.loads(fetch(self.api, f"/api/{path}", body))["data"]

    def ctl(self, *words: str | Path) -> str:
        """Runs `kengerctl` as an admin, and returns its output."""
        variables = environment(KENGER_TOKEN=ADMIN_TOKEN, KENGER_ENDPOINTS=",".join(self.apis))
        return subprocess.check_output([self.kenger, "ctl", *words], env=variables, text=True, timeout=TIMEOUT_SECONDS)

    def token(self, name: str, role: str, *grants: str) -> str:
        created = self.ctl("token", "create", name, "--role", role, *grants, "-o", "json")
        return str(json.loads(created)["token"])

    def _wait_until_ready(self, name: str, process: subprocess.Popen[bytes], address: str) -> None:
        def readiness() -> bytes:
            if process.poll() is not None:
                raise RuntimeError(f"{name} exited with {process.returncode}:\n{self.log_tail(name)}")
            return fetch(address, "/readyz")

        eventually(readiness)


@contextmanager
def request(
    address: str, method: str, path: str, body: object = None, headers: dict[str, str] | None = None
) -> Iterator[http.client.HTTPResponse]:
    """Sends `body` as JSON. The request has the admin token, unless `headers` replaces it."""
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
    headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json", **(headers or {})}
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        yield connection.getresponse()
    finally:
        connection.close()


def fetch(address: str, path: str, body: object = None, method: str | None = None) -> bytes:
    """Sends a GET, or a POST if there is a body. Any status but 200 is an error."""
    with request(address, method or ("GET" if body is None else "POST"), path, body) as response:
        content = response.read()
        if response.status != 200:
            raise ConnectionError(f"{path}: {response.status} {content!r}")
        return content
