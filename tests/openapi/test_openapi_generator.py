"""Uses the clients that openapi-generator generates from `/openapi.json` for Python and Go."""

import importlib
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from builder import BUILD_TIMEOUT_SECONDS, BUILDS, JVM_FLAGS
from launcher import ADMIN_TOKEN, fetch

VERSION = "7.27.0"
ADDRESS = {"ns": "web", "host": "127.0.0.1", "port": 1}
LATER_ERROR = {"code": 409, "error": "later", "message": "why", "data": None, "added": 1}


def run(*command, **options):
    return subprocess.check_output(command, text=True, timeout=BUILD_TIMEOUT_SECONDS, **options)


@pytest.fixture
def generate(member, tmp_path):
    jar = BUILDS / f"openapi-generator-cli-{VERSION}.jar"
    if not jar.exists():
        copy = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
        artifact = f"-Dartifact=org.openapitools:openapi-generator-cli:{VERSION}"
        run("mvn", "--batch-mode", "--quiet", copy, artifact, f"-DoutputDirectory={BUILDS}", cwd=tmp_path)
    (tmp_path / "openapi.json").write_bytes(fetch(member.api, "/openapi.json"))

    def generate(language):
        run("java", *JVM_FLAGS[:2], "-jar", jar, "generate", "-i", "openapi.json", "-g", language, cwd=tmp_path)
        return tmp_path

    return generate


def test_the_python_client(member, generate, monkeypatch):
    monkeypatch.syspath_prepend(generate("python"))
    kenger = importlib.import_module("openapi_client")
    client = kenger.ApiClient(kenger.Configuration(member.urls[0], access_token=ADMIN_TOKEN))
    address = kenger.NodeAddress(**ADDRESS)

    def heartbeat(body):
        return kenger.HeartbeatApi(client).heartbeat(kenger.Heartbeat(body)).data.actual_instance

    with pytest.raises(kenger.ApiException) as raised:
        heartbeat(address)
    assert (raised.value.status, json.loads(raised.value.body)["error"]) == (404, "node_not_found")

    nodes = kenger.NodeApi(client)
    assert nodes.node_register(kenger.NodeRegister(**ADDRESS, metadata={"version": "v1"})).data.status == "online"
    assert heartbeat(address).ttl_seconds == 3600
    assert [item.result for item in heartbeat(kenger.HeartbeatBatch(nodes=[address])).nodes] == ["ok"]
    assert [node.metadata for node in nodes.node_list(ns="web").data] == [{"version": "v1"}]
    assert [node.port for node in kenger.SyncApi(client).sync(ns="web").data["web"].nodes] == [1]

    config = kenger.ConfigApi(client)
    assert config.config_add(kenger.ConfigAdd(key="limit", value=5, value_type="int")).data.value == 5
    assert config.config_update(kenger.ConfigUpdate(key="limit", value=6)).data.value == 6
    assert kenger.ApiErrorWithErrorDetails.from_dict(LATER_ERROR).error == "later"


def test_the_go_client(member, generate):
    directory = generate("go")
    shutil.copytree(Path(__file__).with_name("go-client"), directory / "example")
    go = os.environ.get("KENGER_TEST_GO", "go")
    run(go, "build", "-mod=mod", "-buildvcs=false", "-o", "app", "./example", cwd=directory)

    assert run(directory / "app", member.urls[0], ADMIN_TOKEN, json.dumps(LATER_ERROR)).splitlines() == [
        "error 404 node_not_found",
        "registered online",
        "heartbeat 3600",
        "batch ok",
        "listed 1 v1",
        "synced 1",
        "added 5",
        "updated 6",
        "later later",
    ]
