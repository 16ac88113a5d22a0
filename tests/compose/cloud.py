"""Machines behind 1:1 NAT. Each is a network namespace with a dedicated Docker engine, and reaches only the others."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from launcher import eventually
from stack import COMMAND_SECONDS, IMAGE, PREFIX, SERVERS, copy_files, run, service

FILES = "docker-compose.yml:docker-compose.server.yml"
ROUTER = f"{PREFIX}-router"


def inside(namespace: str) -> list[str]:
    # `ip netns exec` would hide the cgroups from the engine.
    return ["nsenter", f"--net=/run/netns/{namespace}"]


class Cloud(ExitStack):
    def __init__(self) -> None:
        if not (shutil.which("dockerd") and shutil.which("iptables")):
            pytest.skip("needs dockerd and iptables")
        super().__init__()
        self.add_namespace(ROUTER)

    def add_namespace(self, name: str) -> None:
        run("ip", "netns", "add", name)
        self.callback(run, "ip", "netns", "delete", name)
        run(*inside(name), "sh", "-ec", "ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward")

    def add_machine(self, number: int) -> Machine:
        # The path of a socket must be short.
        machine = Machine(Path(self.enter_context(tempfile.TemporaryDirectory())), number)
        self.add_namespace(machine.namespace)
        router = f"10.9.{number}.1"
        script = f"""
        ip link add to{number} up type veth peer name uplink netns {machine.namespace}
        ip address add {router}/24 dev to{number}
        iptables -t nat -A PREROUTING -d {machine.public} -j DNAT --to {machine.local}
        iptables -t nat -A POSTROUTING -s {machine.local} -j SNAT --to {machine.public}
        """
        run(*inside(ROUTER), "sh", "-ec", script)
        machine.sh(f"ip address add {machine.local}/24 dev uplink; ip link set uplink up")
        machine.sh(f"ip route add default via {router}")

        self.callback(machine.close)
        machine.start_engine()
        run("sh", "-c", f"docker save {IMAGE} {SERVERS} | docker --host unix://{machine.socket} load")
        return machine


class Machine:
    def __init__(self, directory: Path, number: int) -> None:
        self.directory = directory
        self.namespace = f"{PREFIX}-machine-{number}"
        self.public = f"192.0.2.{number}"
        self.local = f"10.9.{number}.2"
        self.socket = directory / "docker.sock"
        self.engine: subprocess.Popen[bytes] | None = None

        self.clone = directory / "kenger"
        self.clone.mkdir()
        copy_files(self.clone)
        (self.clone / "shop").mkdir()
        self.configure(f"COMPOSE_FILE={FILES}", "COMPOSE_PROFILES=agent")
        self.configure(f"KENGER_IMAGE={IMAGE}", f"KENGER_DOCKER_SOCKET={self.socket}")

    def start_engine(self, live_restore: bool = False) -> None:
        settings = {
            **{name: str(self.directory / name) for name in ["data-root", "exec-root", "pidfile"]},
            "hosts": [f"unix://{self.socket}"],
            "containerd-namespace": self.namespace,
            "live-restore": live_restore,
            "log-level": "fatal",
            "dns": ["127.0.0.1"],
            "cgroup-parent": "/",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
        }
        file = self.directory / "daemon.json"
        file.write_text(json.dumps(settings))
        self.engine = subprocess.Popen([*inside(self.namespace), "dockerd", f"--config-file={file}"])
        eventually(lambda: self.sh("docker ps || true"))

    def stop_engine(self) -> None:
        if self.engine:
            self.engine.terminate()
            self.engine.wait(COMMAND_SECONDS)
            self.engine = None

    def close(self) -> None:
        try:
            if not self.engine:
                self.start_engine()
            print(self.sh("docker compose logs --tail=15 || true"))
            self.sh("docker ps --all --quiet | xargs -r docker rm --force")
        finally:
            self.stop_engine()
            self.sh(f"findmnt -rno TARGET | grep ^{self.directory}/ | sort -r | xargs -r umount")

    def sh(self, script: str, code: int = 0) -> str:
        """Runs in Kenger's directory. Returns the standard output, or the standard error of an expected failure."""
        environment = os.environ | {"DOCKER_HOST": f"unix://{self.socket}", "no_proxy": "*"}
        environment["HOME"] = str(self.directory)
        result = run(*inside(self.namespace), "sh", "-ec", script, code=code, cwd=self.clone, input="", env=environment)
        return str(result.stderr if code else result.stdout).strip()

    def configure(self, *lines: str) -> None:
        with (self.clone / ".env").open("a") as file:
            print(*lines, sep="\n", file=file)

    def open(self, invitation: str = "") -> None:
        """Starts it as one of several machines."""
        self.configure(f"COMPOSE_FILE={FILES}:docker-compose.machines.yml", invitation)
        self.configure(f"KENGER_ADDRESS={self.public}", f"KENGER_LOCAL_ADDRESS={self.local}")
        self.sh("docker compose up -d")

    def kenger(self, arguments: str, code: int = 0) -> str:
        return self.sh(f"docker exec -i kenger-member-1-1 kenger {arguments}", code)

    def listed(self, kind: str) -> Any:
        return json.loads(self.kenger(f"ctl {kind} list -o json"))

    def edit_shop(self, name: str, **fields: object) -> None:
        web = service("node", "shop", environment={"NAME": name}, ports=[f"{self.local}::8000"], **fields)
        file = {"services": {"web": web}, "networks": {"kenger": {"external": True}}}
        (self.clone / "shop/compose.yaml").write_text(json.dumps(file))

    def visit(self) -> str:
        flags = f"--max-time 30 --insecure --connect-to ::{self.public}:"
        return self.sh(f"curl -sS {flags} https://shop.test/ 2>&1 || true")
