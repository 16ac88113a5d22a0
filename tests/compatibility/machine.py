"""Runs `kenger init`, `join` and `deploy` on a machine that consists of a directory and private namespaces.

Commands run as root of a user namespace, so the caller needs no privileges. They see only that directory, the system's
programs and a private loopback interface.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

from launcher import TIMEOUT_SECONDS, Processes, eventually, wait_until

UNSHARE = ["unshare", "--map-root-user", "--mount", "--net", "--uts", "--pid", "--fork", "--mount-proc"]
PYTHON = "/usr/bin/python3"
PATH = "/opt/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# Mounts the system's programs and the `kenger` in $2 below the root $1. The namespaces last until it is killed.
BOOT = """
    hostname machine
    ip link set lo up
    for directory in /usr /bin /sbin /lib /lib64 /dev /proc; do
        [ ! -d $directory ] || { mkdir "$1$directory" && mount --rbind $directory "$1$directory"; }
    done
    mount --bind "$2" "$1/opt/bin/kenger"
    touch "$1/run/booted"
    exec sleep infinity
"""

# What a recording keeps.
DIRECTORIES = ["etc/kenger", "etc/systemd", "var/lib", "var/cache", "var/backups", "srv"]

MEMBER = "kenger-member.service"
GATEWAY = "kenger-gateway.service"
# A second machine, which has joined in the foreground mode. It shares the namespaces, and has other ports.
SECOND = "second.service"
SECOND_DIRECTORY = "/srv/second"
HTTP = "127.0.0.1:80"
SECOND_HTTP = "127.0.0.1:8080"

APPLICATION = """\
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{os.getcwd()} {os.environ.get(self.path[1:] or 'GREETING')}".encode())


ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
"""
GREETING = 'say "你好"'
# The value of LD_SDK_KEY, which release 0.5 has written into the units.
SECRET = """sdk-0123 "/100%" 'a' \\b #密"""
# Since release 0.5.
WORKER_FLAGS = [
    "--env-file=/srv/secrets.env",
    '--worker=jobs=echo -n "$PWD $LD_SDK_KEY" > /tmp/worker; exec sleep infinity',
]

GET = """
import http.client, sys
connection = http.client.HTTPConnection(sys.argv[1])
connection.request("GET", "/" + sys.argv[2], headers={"Host": "shop.test"})
sys.stdout.buffer.write(connection.getresponse().read())
"""


def missing_requirement() -> str | None:
    """Returns why no `Machine` can run here."""
    for program in ["unshare", "nsenter", "ip", PYTHON]:
        if not shutil.which(program, path=PATH):
            return f"{program} is not installed"

    if subprocess.run([*UNSHARE, "true"], capture_output=True, timeout=TIMEOUT_SECONDS).returncode != 0:
        return "this user may not create namespaces"
    return None


def app_unit(version: str) -> str:
    return f"kenger-app-shop@{version}.service"


class Machine(Processes):
    def __init__(self, directory: Path, kenger: Path) -> None:
        super().__init__(directory)
        self.kenger = kenger
        self.root = directory / "root"
        self._enter: list[str] = []

    def boot(self) -> None:
        """Creates the namespaces. No unit runs yet."""
        for name in ["opt/bin", "run/systemd/system", "run/units", "etc/systemd/system", "var/log", "tmp"]:
            (self.root / name).mkdir(parents=True, exist_ok=True)

        programs = self.root / "opt/bin"
        (programs / "kenger").touch()
        (programs / "systemd-sysusers").symlink_to("/bin/true")
        shutil.copyfile(Path(__file__).with_name("systemctl.py"), programs / "systemctl")
        (programs / "systemctl").chmod(0o755)

        # The user namespace has a single user and group.
        names = ["root", "kenger", "kenger-gateway", "kenger-app-shop"]
        (self.root / "etc/passwd").write_text("".join(f"{name}:x:0:0::/:/bin/sh\n" for name in names))
        (self.root / "etc/group").write_text("".join(f"{name}:x:0:\n" for name in names))
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost machine\n")

        command = [*UNSHARE, "sh", "-ec", BOOT, "sh", str(self.root), str(self.kenger.resolve())]
        holder = self.spawn("boot", *command, env={"PATH": PATH})
        wait_until("the machine is up", lambda: (self.root / "run/booted").exists() or holder.poll() is not None)
        if holder.poll() is not None:
            raise RuntimeError(self.log_tail("boot"))

        self._enter = ["nsenter", f"--target={holder.pid}", "--preserve-credentials", "--user", "--mount", "--net"]
        self._enter += ["--uts", f"--pid=/proc/{holder.pid}/ns/pid_for_children", "chroot", str(self.root)]

    def try_run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._enter, *command],
            env={"PATH": PATH, "HOME": "/root"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )

    def run(self, *command: str) -> str:
        result = self.try_run(*command)
        if result.returncode != 0:
            raise ChildProcessError(f"{command} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        return result.stdout

    def get(self, gateway: str, variable: str = "") -> str:
        """Returns the application's directory, and its greeting or another variable."""
        return self.run(PYTHON, "-c", GET, gateway, variable)

    def worker_report(self) -> str:
        """Returns the directory and the secret of the worker that has started last."""
        return (self.root / "tmp/worker").read_text()

    def start_second(self, *arguments: str) -> None:
        command = ["/opt/bin/kenger", "join", *arguments, "--foreground", f"--dir={SECOND_DIRECTORY}"]
        unit = f"[Service]\nExecStart={' '.join(command)}\nEnvironment=HOME=/tmp\n"
        (self.root / "etc/systemd/system" / SECOND).write_text(unit)
        self.run("systemctl", "start", SECOND)

    def deploy(self, version: str, *more_flags: str) -> str:
        flags = [f"--version={version}", f"--dir=/srv/{version}", f"--env=GREETING={GREETING}", "--now"]
        return self.run("kenger", "deploy", "shop", *flags, *more_flags, "--", PYTHON, "app.py")

    def voters(self) -> int:
        status = json.loads(self.run("kenger", "ctl", "cluster", "status", "-o", "json"))
        return sum(member["voter"] for member in status["members"])


def populate(machine: Machine) -> None:
    """Founds a cluster, deploys v1 and then v2, lets the second machine join, and stops everything."""
    machine.run("kenger", "init")
    machine.run("kenger", "ctl", "route", "set", "shop.test", "shop")

    _, _, member, invitation = machine.run("kenger", "invite", "--address=127.0.0.2").split()
    machine.start_second(member, invitation, "--address=127.0.0.3", "--port-base=6000", f"--http={SECOND_HTTP}")
    eventually(machine.voters, 2)

    secrets = machine.root / "srv/secrets.env"
    secrets.touch(0o600)
    secrets.write_text(f"LD_SDK_KEY={json.dumps(SECRET, ensure_ascii=False)}\nLD_BIND_NOW=\n")
    for version in ["v1", "v2"]:
        (machine.root / "srv" / version).mkdir(parents=True)
        (machine.root / "srv" / version / "app.py").write_text(APPLICATION)
        machine.deploy(version, *WORKER_FLAGS)
    eventually(machine.worker_report, f"/srv/v2 {SECRET}")
    eventually(lambda: machine.get(SECOND_HTTP), f"/srv/v2 {GREETING}")

    for unit in [app_unit("v2"), GATEWAY, SECOND, MEMBER]:
        machine.run("systemctl", "stop", unit)
    # It has the invitation, and is not written by Kenger.
    (machine.root / "etc/systemd/system" / SECOND).unlink()
