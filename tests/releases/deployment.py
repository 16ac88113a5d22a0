"""One application behind a gateway, with automatic rollouts and otherwise default settings."""

import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import cached_property
from http.client import HTTPConnection
from ipaddress import IPv4Address

from browser import HOST, Browser
from builds import APPS, BUILDS, NEXT, VITE
from launcher import PROXY_PORT, TIMEOUT_SECONDS, Cluster, environment, eventually, new_host, request

# Vite rejects a port that is in use on any address, so each node has its own.
PORTS = range(16_000, 32_000)
ROLLOUT_TIMEOUT_SECONDS = 240
POLL_SECONDS = 0.5


class Deployment:
    def __init__(self, cluster: Cluster, app: str) -> None:
        self.cluster = cluster
        self.app = app
        self.gateway, _ = cluster.gateway("web")
        self.start("v1")
        cluster.ctl("policy", "set", "web", "--auto-rollout", "--wait")

    @cached_property
    def browser(self) -> Browser:
        return Browser(self.cluster, self.gateway)

    def start(self, version: str, build: str = "", defect: str = "") -> None:
        """Starts a node, and registers it once it responds."""
        host = new_host()
        port = PORTS[int(IPv4Address(host)) % len(PORTS)]
        address = f"{host}:{port}"
        directory = BUILDS / f"{self.app}-{build or version}"
        command = {
            "next": [NEXT, "start", directory, f"--hostname={host}", f"--port={port}"],
            "vite": [VITE, "preview", "--strictPort", f"--outDir={directory}", f"--host={host}", f"--port={port}"],
            "django": [
                sys.executable,
                "-Bm",
                "gunicorn",
                f"--chdir={APPS / 'django'}",
                f"--bind={address}",
                "shop:app",
            ],
        }[self.app]
        home = self.cluster.directory / version
        home.mkdir()
        variables = environment(VERSION=version, DEFECT=defect, HOME=str(home), NEXT_TELEMETRY_DISABLED="1")
        process = self.cluster.spawn(version, *command, env=variables, cwd=home)

        def is_healthy() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"{version} has exited:\n{self.cluster.log_tail(version)}")
            with request(address, "GET", "/health", headers={"Host": "localhost"}) as response:
                return response.status == 200

        eventually(is_healthy)
        self.cluster.ctl(
            "node", "register", "web", address, "--static", "--health-path=/health", f"-mversion={version}"
        )

    def visit(self, *paths: str) -> None:
        """Lets checks request the pages. Next.js marks dynamic pages as private, so those must be named."""
        flags = [f"--check={path}" for path in paths] if self.app == "next" else ["--replay=all"]
        self.cluster.ctl("policy", "set", "web", *flags, "--wait")
        for path in paths:
            with closing(HTTPConnection(self.gateway, PROXY_PORT, timeout=TIMEOUT_SECONDS)) as connection:
                connection.request("GET", path, headers={"Host": HOST, "Accept": "text/html"})
                connection.getresponse().read()

    def rollout(self) -> dict:
        return eventually(lambda: self.cluster.call("upstream/rollout/list?ns=web"))[0]["rollouts"][0]

    def wait_for(self, state: str, reason: str = "", traffic: Callable[[], object] = lambda: None) -> dict:
        """Returns the rollout once it has this state, with this text in its reason. Fails if it ends otherwise."""
        deadline = time.monotonic() + ROLLOUT_TIMEOUT_SECONDS
        while True:
            rollout = self.rollout()
            if rollout["state"] == state and reason in rollout["reason"]:
                print(self.cluster.ctl("rollout", "status", "web"))
                return rollout
            if rollout["state"] in ("done", "rolled_back") or time.monotonic() > deadline:
                raise AssertionError(f"expected {state} {reason}:\n{self.cluster.ctl('rollout', 'status', 'web')}")

            traffic()
            time.sleep(POLL_SECONDS)
