"""Lists the names that programs depend on, one per line, by asking the running product."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import front_door
import stored
from launcher import ADMIN_PORT, PROXY_PORT, TIMEOUT_SECONDS, environment, fetch, new_host, request
from member import Member, has_endpoint

# The names of all releases.
RELEASED = Path(__file__).with_name("interface.txt")
# Only debug builds read it.
TEST_VARIABLE = "KENGER_MUTANT"
VARIABLE = r"KENGER_[A-Z_]*[A-Z]"
PATH = r"""(?<=[ "`])/(?:(?:api|compat)/[\w/-]+\w|[a-z]+|ui/[a-z]*|openapi\.json)(?=["`\n])"""
# With these, `--check` succeeds and prints every setting.
REQUIRED_SETTINGS = {
    "serve": {"KENGER_DATA_DIR": "data", "KENGER_TOKEN": "token"},
    "gateway": {"KENGER_GATEWAY_LISTEN": "127.0.0.1:18080=web"},
    "run": {"KENGER_REGISTRY_NAMESPACE": "web", "KENGER_REGISTRY_PORT": "8080"},
}


def _output(*command: str | Path, **variables: str) -> str:
    result = subprocess.run(
        command, env=environment(**variables), capture_output=True, text=True, timeout=TIMEOUT_SECONDS
    )
    return result.stdout + result.stderr


def command_line(program: Path, *command: str) -> Iterator[str]:
    """Yields the subcommands, flags and variables in the help of a command and its subcommands."""
    name = " ".join([program.name, *command])
    text = _output(program, *command, "--help")
    if not re.search(rf"^Usage: {name}\b", text, re.MULTILINE):
        return
    yield f"command {name}"

    for flags in re.findall(r"^ {2}(?:(-\w), | {4})(--[\w-]+)", text, re.MULTILINE):
        yield from (f"flag {name} {flag}" for flag in flags if flag)
    for alias in re.findall(r"\[alias(?:es)?:\s+([\w-]+)", text):
        yield f"{'flag' if alias.startswith('-') else 'command'} {name} {alias}"
    for variable in re.findall(rf"\[env:\s+({VARIABLE})", text):
        yield f"variable {name} {variable}"

    # `kenger ctl` has the subcommands of `kengerctl`.
    if command != ("ctl",):
        # Commands may be listed below any heading. A word that is none has no usage line.
        for subcommand in set(re.findall(r"^  ([a-z][\w-]*)(?:  |$)", text, re.MULTILINE)) - {"help"}:
            yield from command_line(program, *command, subcommand)


def settings(kenger: Path, mentions: str) -> Iterator[str]:
    """Yields the keys of settings files, and the variables that change the result of `--check`."""

    def check(command: str, **variables: str) -> list[str]:
        lines = _output(kenger, command, "--check", **(REQUIRED_SETTINGS[command] | variables)).splitlines()
        return [line for line in lines if "warning" not in line]

    unset = {command: check(command) for command in REQUIRED_SETTINGS}
    for command, lines in unset.items():
        keys = re.findall(r"^(\w+) (?:=|is not set)", "\n".join(lines), re.MULTILINE)
        yield from (f"setting kenger {command} {key}" for key in keys)

    for command, lines in unset.items():
        # Each probe is a process, and interface.txt says which command reads a variable.
        listed = re.findall(rf"^variable kenger {command} (\w+)$", mentions, re.MULTILINE)
        for variable in set(listed or re.findall(VARIABLE, mentions)) - {TEST_VARIABLE}:
            if check(command, **{variable: "not\x01valid"}) != lines:
                yield f"variable kenger {command} {variable}"


def endpoints(servers: dict[str, str], candidates: Iterable[str]) -> Iterator[str]:
    for path in candidates:
        for server, address in servers.items():
            for method in ["GET", "POST"]:
                if has_endpoint(address, method, path):
                    yield f"endpoint {server} {method} {path}"


def metrics(servers: dict[str, str]) -> Iterator[str]:
    """Yields the names and labels that queries use."""
    for server, address in servers.items():
        text = fetch(address, "/metrics").decode()
        yield from (f"metric {server} {name}" for name in re.findall(r"^\w+", text, re.MULTILINE))
        for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
            yield from (f"label {server} {name} {label}" for label in re.findall(r'(\w+)="[^"]*"', labels))


def python_names(source: Path) -> list[str]:
    """Inspects the Python SDK of a source tree, in a process that has imported no other version."""
    packages = source / "sdk/python/src"
    if not packages.is_dir():
        return []
    command = [sys.executable, "-B", str(Path(__file__).with_name("python_names.py"))]
    return subprocess.check_output(command, env=environment(PYTHONPATH=str(packages)), text=True).splitlines()


def served_names(kenger: Path, directory: Path, paths: Iterable[str]) -> Iterator[str]:
    """Yields the metrics and endpoints of a member and a gateway that use the features which have metrics."""
    with Member(directory, f"--backup-dir={directory}/backups", *front_door.MEMBER_FLAGS, kenger=kenger) as member:
        stored.populate(member)
        certificate = front_door.self_signed(directory / "uploaded.pem", f"DNS:{front_door.UPLOADED_HOST}")
        front_door.populate(member, certificate)
        host = new_host()
        flags = [*front_door.gateway_flags(host), f"--access-log={directory}/access.log"]
        member.gateway(stored.NAMESPACE, host, flags)

        # Some series appear with the first request or handshake.
        with request(f"{host}:{PROXY_PORT}", "GET", "/") as response:
            response.read()
        front_door.served_certificate(host, front_door.UPLOADED_HOST)

        servers = {"member": member.api, "gateway": f"{host}:{ADMIN_PORT}"}
        yield from metrics(servers)
        yield from endpoints(servers, paths)


def collect(kenger: Path, directory: Path, source: Path, mentions: str) -> set[str]:
    """Lists the whole interface. Variables and endpoints cannot be enumerated, so those in `mentions` are probed."""
    paths = sorted(set(re.findall(PATH, mentions)))
    return {
        *command_line(kenger),
        *command_line(kenger.with_name("kengerctl")),
        *settings(kenger, mentions),
        *served_names(kenger, directory, paths),
        *python_names(source),
    }
