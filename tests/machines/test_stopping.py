"""A program gets its stop signal, so a release with `--stop-first` does not wait for systemd's timeout."""

import json
import shutil
from pathlib import Path

import pytest
from lab import HOST, Lab, Machine, run
from test_app import STATE, deploy, serves, upload
from test_habits import warnings

# It drops the signals that it catches.
NPM = "npm@10.2.4"
SERVER = """
const server = require('http').createServer((_, response) => response.end(process.cwd().slice(-2)));
server.listen(process.env.PORT);
process.once('SIGTERM', () => setTimeout(() => {
    require('fs').appendFileSync(`${process.env.STATE_DIRECTORY}/stopped`, process.cwd());
    process.exit();
}, 1000));
"""
STUBBORN = """
import runpy, signal, sys
remaining = [sys.exit, str, str]
signal.signal(signal.SIGTERM, lambda *_: remaining.pop()(0))
runpy.run_path("app.py")
"""


def test_a_server_behind_an_npm_that_drops_signals(lab: Lab) -> None:
    node = Path(shutil.which("node") or pytest.skip("node is not installed")).resolve()
    run("npm", "install", "--no-save", "--no-audit", "--no-fund", "--prefix", lab.directory, NPM)
    npm = lab.directory / "node_modules/npm"
    machine = lab.init(lab.add_server(f"--volume={node}:/usr/local/bin/node:ro", f"--volume={npm}:/opt/npm:ro"))
    machine.sh(f"kengerctl route set {HOST} shop; ln -s /opt/npm/bin/npm-cli.js /usr/local/bin/npm")
    for version in ("v1", "v2"):
        directory = upload(machine, version)
        machine.write(f"{directory}/server.js", SERVER)
        machine.write(f"{directory}/package.json", json.dumps({"scripts": {"start": "node server.js"}}))

    deploy(machine, "v1", "--stop-first -- npm start --offline --no-update-notifier")
    serves(machine, "v1")
    assert warnings(deploy(machine, "v2")) == []
    assert machine.sh(f"cat {STATE}/stopped") == "/srv/shop/v1"
    serves(machine, "v2")


def test_a_program_that_needs_three_signals_gets_one_warning(machine: Machine) -> None:
    machine.write("/srv/shop/stubborn.py", STUBBORN)
    deploy(machine, "v1", "--stop-first --drain-timeout 1s -- python3 ../stubborn.py")
    [warning] = warnings(deploy(machine, "v2"))
    assert "has not stopped within 1s" in warning
