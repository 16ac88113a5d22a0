#!/usr/bin/python3
"""Stands in for systemd on a `Machine`: runs a unit's `ExecStart` and its workers, and tracks its readiness."""

from __future__ import annotations

import os
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

UNITS = Path("/etc/systemd/system")
STATES = Path("/run/units")
DIRECTORIES = {
    "StateDirectory": "/var/lib",
    "CacheDirectory": "/var/cache",
    "LogsDirectory": "/var/log",
    "RuntimeDirectory": "/run",
}
START_WORKER = "-+/bin/systemctl --no-block start "


def settings(unit: str, key: str) -> list[str]:
    text = (UNITS / unit).read_text().replace("\\\n", " ").replace("%C", "/var/cache")
    return [line.removeprefix(f"{key}=") for line in text.splitlines() if line.startswith(f"{key}=")]


def workers(unit: str) -> list[str]:
    hooks = settings(unit, "ExecStartPost")
    return [hook.removeprefix(START_WORKER) for hook in hooks if hook.startswith(START_WORKER)]


def state(unit: str) -> str:
    if not (STATES / f"{unit}.pid").exists():
        return "inactive"
    return "active" if (STATES / f"{unit}.ready").exists() else "activating"


def launch(unit: str) -> subprocess.Popen[bytes]:
    for key, parent in DIRECTORIES.items():
        for name in settings(unit, key):
            Path(parent, name).mkdir(parents=True, exist_ok=True)

    files = [Path(file).read_text() for file in settings(unit, "EnvironmentFile")]
    assignments = shlex.split(" ".join(settings(unit, "Environment") + files))
    variables = dict(assignment.split("=", 1) for assignment in assignments)
    variables["NOTIFY_SOCKET"] = f"{STATES}/{unit}.socket"

    (command,) = settings(unit, "ExecStart")
    (directory,) = settings(unit, "WorkingDirectory") or ["/"]
    words = shlex.split(command.replace("$$", "$").replace("%%", "%"))
    return subprocess.Popen(words, cwd=directory, env=variables)


def supervise(unit: str, notifications: socket.socket) -> None:
    def await_readiness() -> None:
        while b"READY=1" not in notifications.recv(4096):
            pass
        for worker in workers(unit):
            subprocess.run([sys.argv[0], "start", worker], check=True)
        (STATES / f"{unit}.ready").touch()
        # A sender would block once the socket's queue is full.
        while notifications.recv(4096):
            pass

    threading.Thread(target=await_readiness, daemon=True).start()
    try:
        process = launch(unit)
        (STATES / f"{unit}.pid").write_text(str(process.pid))
        if not settings(unit, "Type"):
            (STATES / f"{unit}.ready").touch()
        process.wait()
        for worker in workers(unit):
            stop(worker)
    finally:
        for suffix in ["socket", "ready", "pid"]:
            (STATES / f"{unit}.{suffix}").unlink(missing_ok=True)


def start(unit: str) -> None:
    """Returns before the unit is ready."""
    if state(unit) != "inactive":
        return

    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notifications.bind(f"{STATES}/{unit}.socket")
    (STATES / f"{unit}.pid").touch()
    if os.fork() == 0:
        os.setsid()
        with open(f"/var/log/{unit}.log", "a") as log:
            os.dup2(log.fileno(), sys.stdout.fileno())
            os.dup2(log.fileno(), sys.stderr.fileno())
        supervise(unit, notifications)
        os._exit(0)


def stop(unit: str) -> None:
    try:
        os.kill(int((STATES / f"{unit}.pid").read_text()), signal.SIGTERM)
    except (FileNotFoundError, ProcessLookupError):
        return

    # The caller's timeout bounds this wait.
    while state(unit) != "inactive":
        time.sleep(0.02)


def main() -> None:
    words = [word for word in sys.argv[1:] if not word.startswith("--")]
    command = words[0]
    unit = words[-1]

    if command == "try-restart" and state(unit) != "inactive":
        command = "restart"
    if command in {"stop", "restart", "reload-or-restart"}:
        stop(unit)
    if command in {"start", "restart", "reload-or-restart"}:
        start(unit)
    if command == "show":
        print(f"ActiveState={state(unit)}")


if __name__ == "__main__":
    main()
