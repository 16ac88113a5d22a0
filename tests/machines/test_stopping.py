"""A program gets one stop signal, so a release with `--stop-first` lets it save, and does not hang."""

import json
import shutil
from pathlib import Path

import pytest
from lab import HOST, Lab, Machine, eventually, run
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
# Its shutdown outlasts every delay of `kenger deploy`. A second signal kills it.
SLOW_SAVE = """
import os, runpy, signal, time

def save(*_):
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    time.sleep(12)
    with open(os.environ["STATE_DIRECTORY"] + "/saved", "a") as file:
        file.write(os.getcwd())
    os._exit(0)

signal.signal(signal.SIGTERM, save)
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


@pytest.mark.parametrize("old_drain", ["1s", "1h"])
def test_a_program_with_an_open_stream_gets_one_signal(machine: Machine, old_drain: str) -> None:
    machine.write("/srv/shop/slow_save.py", SLOW_SAVE)
    deploy(machine, "v1", f"--stop-first --drain-timeout {old_drain} -- python3 ../slow_save.py")
    serves(machine, "v1")
    machine.sh(f"curl -skN https://{HOST}/download > /var/tmp/stream 2>&1 &")
    eventually("the stream is open", lambda: machine.sh("cat /var/tmp/stream").startswith("."))

    [warning] = warnings(deploy(machine, "v2", "--drain-timeout 1s"))
    assert "has not stopped within 1s" in warning
    assert machine.sh(f"cat {STATE}/saved") == "/srv/shop/v1"
    serves(machine, "v2")
