"""Runs the commands of `docs/compose.md`. `tutorial.sh` supplies the images and the other machines."""

import os
import re
import subprocess
from pathlib import Path

from launcher import ROOT, new_host
from stack import HTTPS_PORT, PREFIX, SERVERS, SOCKET, copy_files

NAME = f"{PREFIX}-tutorial"
TIMEOUT_SECONDS = 1800


def commands(page):
    return "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL))


def test_the_commands_of_the_tutorial_work(current_compose, tmp_path):
    page = (ROOT / "docs/compose.md").read_text()
    assert commands(page) == commands((ROOT / "docs/zh-CN/compose.md").read_text())

    host = new_host()
    # Above the kernel's ephemeral range, where nobody takes one while the containers are down.
    ports = {id: 61000 + os.getpid() % 1000 * 4 + id for id in [1, 2, 3]}
    for written, used in [
        ("~/shop", f"~/{NAME}-shop"),
        ("name: kenger", f"name: {NAME}"),
        ("kenger-probe", f"{NAME}-probe"),
        ("kenger_member", f"{NAME}_member"),
        ("image: nginx", f"image: {NAME}-nginx"),
        ("php:8-cli", SERVERS),
        ("127.0.0.1:443", f"{host}:{HTTPS_PORT}"),
        *((f"127.0.0.1:5{id - 1}00", f"127.0.0.1:{port}") for id, port in ports.items()),
        # `set -e` ignores a failure before `&&`.
        (" &&\n", "\n"),
        (" && get", "; get"),
    ]:
        page = page.replace(written, used)
    for script, part in zip(["one-machine.sh", "three-machines.sh"], page.split("## Spread"), strict=True):
        (tmp_path / script).write_text(commands(part))

    clone = tmp_path / "kenger"
    clone.mkdir()
    copy_files(clone)
    variables = [
        *(f"{name}={NAME}" for name in ["COMPOSE_PROJECT_NAME", "KENGER_IMAGE", "KENGER_NETWORK"]),
        *(f"KENGER_MEMBER_{id}_PORT={port}" for id, port in ports.items()),
        *(f"KENGER_{name}_PORT=0" for name in ["GATEWAY", "ADMIN"]),
        f"KENGER_HTTP_PORT={host}:0",
        f"KENGER_HTTPS_PORT={host}:{HTTPS_PORT}",
        f"KENGER_DOCKER_SOCKET={SOCKET}",
    ]
    (clone / ".env").write_text("\n".join(variables) + "\n")

    shell = ["timeout", str(TIMEOUT_SECONDS), "bash", Path(__file__).parent / "tutorial.sh"]
    environment = os.environ | {"HOME": str(tmp_path), "NAME": NAME, "no_proxy": "*"}
    output = subprocess.check_output(shell, cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL, text=True)
    print(output)

    assert re.findall(r"shop v(\d)", output) == ["1", "2", *"1" * 7]
    assert "exit code 75" in output
    assert "notes: stop-first" in output
    assert '[{"text":"hello","author":null}]' in output
    assert re.findall(r"public token: (\d+)", output) == ["401"] * 3
    assert re.findall(r"join: (\d+)", output) == ["64", "73"]
