"""Projects around `apps/notes.js`, and visitors who remember which of their writes were acknowledged."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

from launcher import eventually
from stack import APPS, OTHER_IMAGE, SERVERS, Kenger, Project, docker, service

Fields = dict[str, Any]
#: Takes the service `web`, and returns all services.
Layout = Callable[[Fields], dict[str, Fields]]

CODE = f"{APPS}:/apps:ro"
SERVE = "node /apps/notes.js"
MIGRATE = f"{SERVE} migrate"
COMPLETED = {"condition": "service_completed_successfully"}
DATABASE = {
    "image": OTHER_IMAGE,
    "command": "redis-server --protected-mode no",
    "healthcheck": {"test": "redis-cli ping", "interval": "2s"},
}
NAMED = {"container_name": "${COMPOSE_PROJECT_NAME}"}
SLEEPER = {"image": SERVERS, "command": "sleep 3600", "stop_signal": "SIGKILL"}
WORKER = SLEEPER | {"restart": "unless-stopped"}
ONE_SHOT = {"restart": "no"}
NUMBERS = itertools.count()
#: Concurrent tests share an engine, whose agents admit only one project to a namespace.
PROCESS = os.environ.get("PYTEST_XDIST_WORKER", "")


def alone(mount: str | None = "data:/data", **fields: Any) -> Layout:
    return lambda web: {"web": web | {"volumes": [CODE, *filter(None, [mount])]} | fields}


def with_database(**fields: Any) -> Layout:
    def layout(web: Fields) -> dict[str, Fields]:
        web["environment"]["REDIS"] = "db"
        return {"web": web | {"depends_on": {"db": {"condition": "service_healthy"}}} | fields, "db": DATABASE}

    return layout


def with_job(base: Layout, command: str = MIGRATE) -> Layout:
    """Adds a migration, and a worker with the same variables."""

    def layout(web: Fields) -> dict[str, Fields]:
        services = base(web)
        web = services["web"]
        web["environment"]["NEEDS_SCHEMA"] = "yes"
        common = {key: web[key] for key in ["image", "environment", "volumes", "depends_on"] if key in web}
        web["depends_on"] = {"migrate": COMPLETED}
        worker = common | {"command": "sleep 3600", "stop_signal": "SIGKILL", "restart": "unless-stopped"}
        return services | {"migrate": common | {"command": command}, "worker": worker}

    return layout


def behind_nginx(base: Layout, *, restart: bool) -> Layout:
    """Gives the route to an nginx."""

    def layout(web: Fields) -> dict[str, Fields]:
        namespace = web["labels"]["kenger.ns"]
        front = service("nginx", f"{namespace}-front", {"kenger.route": web["labels"].pop("kenger.route")})
        needs = {"web": {"condition": "service_started", "restart": restart}}
        return base(web) | {"front": front | {"command": "nginx -c /apps/proxy.conf", "depends_on": needs}}

    return layout


class Notes(Project):
    def __init__(self, kenger: Kenger, parent: Path, layout: Layout) -> None:
        self.namespace = f"notes{next(NUMBERS)}{PROCESS}"
        super().__init__(parent, self.namespace)
        self.kenger = kenger
        self.layout = layout
        self.acknowledged: set[str] = set()
        self.failures: list[object] = []
        self.update_config: Fields = {}

    def declare_rollback(self) -> None:
        """Later edits say that the old version is safe on the new data."""
        self.update_config["failure_action"] = "rollback"

    def edit(self, name: str, fault: str = "", **variables: str) -> None:
        environment = {"NAME": name, "FAULT": fault, **variables}
        services = self.layout(service("node", self.namespace, command=SERVE, environment=environment))
        if self.update_config:
            deploy = services["web"].get("deploy", {})
            config = deploy.get("update_config", {}) | self.update_config
            services["web"] = services["web"] | {"deploy": deploy | {"update_config": config}}

        is_built = "build" in services["web"]
        if is_built:
            del services["web"]["image"]
        self.write(**services)

        if is_built:
            (self.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nVOLUME /data\nLABEL build={name}")
            self.compose("build")

    def start(self, *, writes: bool = True) -> None:
        """Starts v1 without a release, and writes a note."""
        self.edit("v1")
        self.compose("up", "-d")
        self.expect("v1")
        # A proxy in front of it serves before the agent has created the namespace.
        eventually(lambda: bool(self.kenger.nodes(self.namespace)))
        self.kenger.ctl("policy", "set", self.namespace, "--steps=50,100", "--step-time=2s", "--bake-time=4s")
        if writes:
            self.visit("POST")
            assert self.acknowledged

    def release(self, *flags: str, code: int = 0) -> str:
        return self.kenger.release(self, *flags, code=code)

    def spawn(self, text: str, *flags: str, service: str = "web") -> subprocess.Popen[str]:
        """Returns a release that has printed the text."""
        command = ["env", "--default-signal", self.kenger.directory / "kenger-release", service, *flags]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        process = subprocess.Popen(command, cwd=self.directory, start_new_session=True, **output)
        for line in process.stdout:
            print(line, end="")
            if text in line:
                return process
        raise AssertionError(f"the release has ended with {process.wait()}, and has not printed {text!r}")

    @contextmanager
    def traced(self, hook: str = "") -> Iterator[Callable[[], list[str]]]:
        """Lists the `docker` commands of the processes that the block starts. The script `hook` runs before each."""
        directory = Path(tempfile.mkdtemp(dir=self.directory.parent))
        script = f'#!/bin/sh\necho "$*" >> "{directory}/log"\n{hook}\nexec "{shutil.which("docker")}" "$@"\n'
        (directory / "docker").write_text(script)
        (directory / "docker").chmod(0o755)
        with mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"):
            yield lambda: (directory / "log").read_text().splitlines()

    def let_listen(self, service: str = "web") -> None:
        """Ends the wait of a version that has $LATE."""
        self.await_log("waiting", service)
        self.compose("exec", "-T", service, "touch", "/go")

    def await_log(self, text: str, service: str = "web", times: int = 1) -> None:
        """Ignores errors, because Compose fails on a container that a release is just removing."""
        command = ["docker", "compose", "logs", service]
        options = {"cwd": self.directory, "capture_output": True, "text": True}
        eventually(lambda: subprocess.run(command, check=False, **options).stdout.count(text) >= times)

    def inspect(self, template: str, service: str = "web") -> str:
        return docker("inspect", f"--format={{{{{template}}}}}", *self.ids(service))

    def hold_timeout(self, namespace: str | None = None) -> str | None:
        policies = json.loads(self.kenger.ctl("policy", "list", "-o", "json"))
        own = (policy["spec"] for policy in policies if policy["name"] == (namespace or self.namespace))
        return next(own, {}).get("timeouts", {}).get("hold")

    def expect(self, name: str) -> None:
        eventually(lambda: self.kenger.request(self.namespace), (200, name), timeout_seconds=180)

    def read(self, key: str) -> list[str]:
        status, body = self.kenger.request(self.namespace, path=f"/{key}")
        assert status == 200, body
        return body.split()

    def lost(self) -> set[str]:
        return self.acknowledged - set(self.read("notes"))

    def visit(self, method: str) -> None:
        path = f"note{next(NUMBERS)}" if method == "POST" else "notes"
        try:
            status, _ = self.kenger.request(self.namespace, method, f"/{path}", timeout=180)
        except (OSError, http.client.HTTPException) as error:
            self.failures.append(error)
            return

        if status != 200:
            self.failures.append(status)
        elif method == "POST":
            self.acknowledged.add(path)

    @contextmanager
    def visited(self, methods: Sequence[str] = ("GET", "POST")) -> Iterator[None]:
        stop = threading.Event()

        def keep_visiting(method: str) -> None:
            while not stop.wait(0.25):
                self.visit(method)

        threads = [threading.Thread(target=keep_visiting, args=[method]) for method in methods]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()
