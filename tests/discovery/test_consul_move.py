"""Follows docs/consul.md with a real Consul: its keys move to Kenger and back."""

import os
import re
import subprocess
from pathlib import Path

import requests
from consul_wire import start_consul
from launcher import ADMIN_TOKEN, BIN_DIR, ROOT, TIMEOUT_SECONDS, environment, eventually, new_host

MANUAL = (ROOT / "docs/consul.md").read_text()
VALUES = {"config/shop/名": "值\r\n".encode(), "binary?flags=7": bytes(range(256)), "folder/": b""}


def test_keys_move_in_and_back(own_cluster, tmp_path):
    consul = start_consul(own_cluster, new_host())
    program = os.environ["KENGER_TEST_CONSUL"]
    variables = environment(KENGER_TOKEN=ADMIN_TOKEN, KENGER_ENDPOINTS=own_cluster.api, CONSUL_HTTP_ADDR=consul)
    variables["PATH"] = f"{BIN_DIR}:{Path(program).parent}:{os.environ['PATH']}"

    def put(key, value):
        return requests.put(f"http://{consul}/v1/kv/{key}", value, timeout=TIMEOUT_SECONDS).ok

    def sh(script):
        command = ["sh", "-ec", script.replace("127.0.0.1:8081", own_cluster.api).replace("127.0.0.1:8500", consul)]
        return subprocess.check_output(command, cwd=tmp_path, env=variables, text=True, timeout=TIMEOUT_SECONDS)

    eventually(lambda: all(put(key, value) for key, value in VALUES.items()))
    before = sh("consul kv export")
    move_in, *_, move_back = re.findall(r"```sh\n(.*?)```", MANUAL, re.DOTALL)

    token, *_, summary = sh(move_in).splitlines()
    assert re.fullmatch(r"3 added, 0 replaced, 0 unchanged \(revision \d+\)", summary)

    sh("consul kv delete -recurse ''")
    sh(move_back.replace("TOKEN", token))
    assert sh("consul kv export") == before
