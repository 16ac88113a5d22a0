"""Lists the names that programs depend on, one per line, by asking the running product."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from launcher import ADMIN_PORT, PROXY_PORT, TIMEOUT_SECONDS, environment, fetch, request
from member import Member, has_endpoint

VARIABLE = r"KENGER_[A-Z_]*[A-Z]"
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
    yield f"command {name}"

    for flags in re.findall(r"^ {2}(?:(-\w), | {4})(--[\w-]+)", text, re.MULTILINE):
        yield from (f"flag {name} {flag}" for flag in flags if flag)
    for alias in re.findall(r"\[alias(?:es)?:\s+([\w-]+)", text):
        yield f"{'flag' if alias.startswith('-') else 'command'} {name} {alias}"
    for variable in re.findall(rf"\[env:\s+({VARIABLE})", text):
        yield f"variable {name} {variable}"

    # `kenger ctl` has the subcommands of `kengerctl`.
    sections = re.findall(r"^(?:Commands|\w+ commands):\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    if command != ("ctl",):
        for subcommand in re.findall(r"^  ([\w-]+)", "\n".join(sections), re.MULTILINE):
            if subcommand != "help":
                yield from command_line(program, *command, subcommand)


def setting_variables(kenger: Path, candidates: Iterable[str]) -> Iterator[str]:
    """Yields the variables that change the result of `--check`; the help of these commands does not list them."""

    def check(command: str, **variables: str) -> list[str]:
        lines = _output(kenger, command, "--check", **(REQUIRED_SETTINGS[command] | variables)).splitlines()
        return [line for line in lines if "warning" not in line]

    unset = {command: check(command) for command in REQUIRED_SETTINGS}
    for variable in candidates:
        for command, lines in unset.items():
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


def collect(member: Member, gateway_host: str, source: Path, mentions: str) -> set[str]:
    """Lists the whole interface. Variables and endpoints cannot be enumerated, so those in `mentions` are probed."""
    variables = set(re.findall(VARIABLE, mentions))
    paths = set(re.findall(r"""(?<=[ "`])/(?:api/[\w/-]+\w|[a-z]+|ui/)(?=["`\n])""", mentions))
    servers = {"member": member.api, "gateway": f"{gateway_host}:{ADMIN_PORT}"}

    # Some series appear with the first request.
    with request(f"{gateway_host}:{PROXY_PORT}", "GET", "/") as response:
        response.read()

    return {
        *command_line(member.kenger),
        *command_line(member.kenger.with_name("kengerctl")),
        *setting_variables(member.kenger, variables),
        *endpoints(servers, paths),
        *metrics(servers),
        *python_names(source),
    }
