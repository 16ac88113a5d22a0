"""Uses the client that openapi-python-client generates from `/openapi.json`."""

import importlib
import json
import subprocess
import sys
from types import SimpleNamespace

import httpx
import pytest
from access_matrix import exchanges
from launcher import ADMIN_TOKEN, TIMEOUT_SECONDS, Cluster, fetch

ADDRESS = {"ns": "web", "host": "127.0.0.1", "port": 1}


@pytest.fixture(scope="module")
def generated(tmp_path_factory):
    directory = tmp_path_factory.mktemp("generated")
    with Cluster(directory, size=1) as member:
        (directory / "openapi.json").write_bytes(fetch(member.api, "/openapi.json"))
    # The hooks only format the code.
    (directory / "config.yml").write_text(
        "post_hooks: []\ncontent_type_overrides: {application/x-pem-file: text/plain}"
    )
    options = ["--path=openapi.json", "--config=config.yml", "--meta=none", "--fail-on-warning"]
    subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", *options], cwd=directory, check=True)

    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        yield SimpleNamespace(
            Client=importlib.import_module("kenger_client").AuthenticatedClient,
            models=importlib.import_module("kenger_client.models"),
            operation=lambda name: importlib.import_module(f"kenger_client.api.{name.partition('_')[0]}.{name}"),
        )


def replying(generated, status, body):
    """Returns a client that gets this response."""
    transport = httpx.MockTransport(lambda _: httpx.Response(status, json=body))
    return generated.Client("http://127.0.0.1:1", ADMIN_TOKEN, httpx_args={"transport": transport})


def test_a_service_registers_finds_nodes_and_sets_a_value(member, generated):
    models = generated.models
    client = generated.Client(member.urls[0], ADMIN_TOKEN, timeout=TIMEOUT_SECONDS, httpx_args={"trust_env": False})

    def call(name, **arguments):
        return generated.operation(name).sync(client=client, **arguments)

    address = models.NodeAddress(**ADDRESS)
    error = call("heartbeat", body=address)
    assert (error.code, error.error) == (404, "node_not_found")

    metadata = models.Metadata.from_dict({"version": "v1"})
    assert call("node_register", body=models.NodeRegister(**ADDRESS, metadata=metadata)).data.status == "online"
    assert call("heartbeat", body=address).data.ttl_seconds == 3600
    batch = call("heartbeat", body=models.HeartbeatBatch([address, models.NodeAddress("web", "127.0.0.1", 2)]))
    assert [item.result for item in batch.data.nodes] == ["ok", "node_not_found"]

    (node,) = call("node_list", ns="web", status="online", consistency="stale").data
    assert (node.port, node.metadata["version"]) == (1, "v1")
    assert [node.port for node in call("sync", ns="web").data["web"].nodes] == [1]

    assert call("config_add", body=models.ConfigAdd("limit", 5, "int")).data.value == 5
    assert call("config_update", body=models.ConfigUpdate(key="limit", value=6)).data.value_type == "int"
    assert [entry.value for entry in call("config_search", key="limit").data.items] == [6]

    error = call("config_add", body=models.ConfigAdd("other", "five", "int"))
    assert (error.code, error.error, error.field) == (400, "invalid_argument", "value")


def paths(value, path=()):
    """Returns the paths of all values in a JSON value."""
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    return {path}.union(*(paths(child, (*path, key)) for key, child in children))


def test_the_client_reads_all_of_each_response(member, document, generated):
    for exchange in exchanges(member):
        operation = document["paths"][exchange.path][exchange.method]
        response = httpx.Response(exchange.status, content=exchange.content)
        module = generated.operation(operation["operationId"])
        parsed = module._parse_response(client=replying(generated, 200, {}), response=response)

        assert parsed is not None, exchange.path
        if exchange.content.startswith(b"{"):
            assert paths(json.loads(exchange.content)) - paths(parsed.to_dict()) == set(), exchange.path


def test_codes_and_fields_of_a_later_release_are_accepted(member, generated):
    heartbeat = generated.operation("heartbeat")
    address = generated.models.NodeAddress(**ADDRESS)
    error = {"code": 409, "error": "later", "message": "why", "data": None, "added": 1}
    assert heartbeat.sync(client=replying(generated, 409, error), body=address).error == "later"

    batch = {"code": 0, "message": "ok", "data": {"nodes": [{"result": "later"}]}}
    assert heartbeat.sync(client=replying(generated, 200, batch), body=address).data.nodes[0].result == "later"

    nodes = json.loads(fetch(member.api, "/api/upstream/node/list"))
    nodes["data"][0] |= {"status": "later", "added": 1}
    assert generated.operation("node_list").sync(client=replying(generated, 200, nodes)).data[0].status == "later"
