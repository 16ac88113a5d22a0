"""Runs `services/shop.py` under a real server, behind a real gateway."""

import contextlib
import os
import shlex
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Callable

import requests
from conftest import LIMIT, SERVICES, TOKEN, free_port
from launcher import PROXY_PORT, Cluster, Processes, eventually

import kengerkit

CLIENTS = 3


class NoContent(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.command == "GET" else 204)
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *_: object) -> None:
        pass


class Deployment(Processes):
    """One server in a dedicated namespace."""

    def __init__(self, directory: Path, cluster: Cluster) -> None:
        super().__init__(directory)
        self.cluster = cluster
        self.namespace = f"shop-{uuid.uuid4().hex[:8]}"
        self.port = free_port()
        self.config = kengerkit.KengerClient(cluster.urls, TOKEN).config
        #: The worker of each POST that the server has responded to.
        self.served: list[int] = []
        self._other_ports: list[int] = []

    def start(self, command: str, traits: str = "", token: str = TOKEN, drain_timeout: int = 20) -> None:
        """PORT and DIRECTORY in the command are replaced."""
        self.config.set(self.namespace, "first")
        words = shlex.split(command.replace("PORT", str(self.port)).replace("DIRECTORY", str(self.directory)))
        environment = {
            "PATH": os.environ["PATH"],
            # uWSGI does not run this interpreter, but must import the same packages.
            "PYTHONPATH": os.pathsep.join(sys.path),
            "PYTHONPYCACHEPREFIX": str(self.cluster.directory.parents[1] / "bytecode"),
            "HOME": str(self.directory),
            "TMPDIR": str(self.directory),
            "KENGER_CACHE_DIR": str(self.directory),
            "TRAITS": traits,
            "KENGER_ENDPOINTS": self.cluster.api,
            "KENGER_TOKEN": token,
            "KENGER_REGISTRY_NAMESPACE": self.namespace,
            "KENGER_REGISTRY_HOST": "127.0.0.1",
            "KENGER_REGISTRY_PORT": str(self.port),
            "KENGER_REGISTRY_HEARTBEAT_INTERVAL": "0.5",
            "KENGER_REGISTRY_DRAIN_TIMEOUT": str(drain_timeout),
        }
        program = [os.getenv("KENGER_TEST_UWSGI", "uwsgi")] if words[0] == "uwsgi" else [sys.executable, "-m", words[0]]
        self.server = self.spawn("server", *program, *words[1:], cwd=SERVICES, env=environment)
        self.callback(lambda: print(self.log()))

    def log(self) -> str:
        return (self.directory / "server.log").read_text()

    def get(self, path: str = "/") -> dict[str, Any]:
        return requests.get(f"http://127.0.0.1:{self.port}{path}", timeout=LIMIT).json()

    def node(self) -> dict[str, Any]:
        """Returns the server's node, which is empty if it is not registered."""
        nodes = self.cluster.call("upstream/node/list")
        return next((node for node in nodes if node["port"] == self.port), {})

    def workers(self, count: int, is_wanted: Callable[[dict[str, Any]], bool] = bool) -> set[int]:
        """Waits until this many workers have sent a wanted response, and returns them."""
        found = set()

        def post(_: int) -> dict[str, Any]:
            return requests.post(f"http://127.0.0.1:{self.port}", timeout=LIMIT).json()

        def have_responded() -> bool:
            assert self.server.poll() is None
            with ThreadPoolExecutor() as pool:
                found.update(seen["pid"] for seen in pool.map(post, range(2 * count)) if is_wanted(seen))
            return len(found) >= count

        eventually(have_responded, True, LIMIT)
        return found

    def change(self) -> dict[str, Any]:
        """Changes what the service watches, and returns what it must report then."""
        self._other_ports.append(free_port())
        node = {"ns": f"{self.namespace}-other", "host": "127.0.0.1", "port": self._other_ports[-1]}
        self.cluster.call("upstream/node/register", node)
        value = f"value{len(self._other_ports)}"
        self.config.set_or_update(self.namespace, value)
        return {"ports": self._other_ports, "value": value}

    def expect_updates(self, workers: int) -> None:
        expected = self.change()
        eventually(lambda: len(list(self.directory.glob(f"{expected['value']}-*"))) >= workers, True, LIMIT)
        self.workers(workers, lambda seen: expected.items() <= seen.items())

    def expect_heartbeats(self) -> None:
        times = set()

        def have_arrived() -> bool:
            times.add(self.node().get("last_heartbeat"))
            return len(times - {None}) >= 3

        eventually(have_arrived, True, LIMIT)

    def _start_second_node(self) -> None:
        server = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), NoContent))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.callback(server.shutdown)

        client = kengerkit.KengerClient(self.cluster.urls, TOKEN)
        node = kengerkit.ServiceRegistry(client, self.namespace, server.server_port, "127.0.0.1", auto_deregister=False)
        node.start()
        self.callback(node.stop)

    @contextlib.contextmanager
    def load(self, has_second_node: bool = True) -> Iterator[list[object]]:
        """Sends POSTs, which gateways do not retry, and yields the list of failures."""
        if has_second_node:
            self._start_second_node()
        host, _ = self.cluster.gateway(self.namespace)
        url = f"http://{host}:{PROXY_PORT}"
        eventually(lambda: requests.post(url, timeout=LIMIT).status_code, 204 if has_second_node else 200, LIMIT)

        failures: list[object] = []
        is_over = threading.Event()

        def send() -> None:
            while not is_over.wait(0.03):
                response = requests.post(url, timeout=LIMIT)
                if response.status_code == 200:
                    self.served.append(response.json()["pid"])
                elif response.status_code != 204:
                    failures.append(response.text)

        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(send) for _ in range(CLIENTS)]
            try:
                eventually(lambda: len(self.served) >= 2 * CLIENTS, True, LIMIT)
                yield failures
            finally:
                is_over.set()
        failures.extend(filter(None, (client.exception() for client in clients)))
