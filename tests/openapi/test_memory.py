"""Bounds the memory that a member spends on oversized requests, and on clients that do not read."""

import http.client
import json
import re
import socket
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urlencode

import pytest
from launcher import ADMIN_TOKEN, API_PORT, TIMEOUT_SECONDS, Cluster, fetch

MB = 1_000_000
REQUEST_MEMORY_MAX = 64 * MB
ERROR_MAX_BYTES = 2_000
HEADERS = {"Authorization": f"Bearer {ADMIN_TOKEN}"}

# Each has at most 1 MB. The last three are just within the limits on objects and values, so they are parsed.
JUNK = {
    "too many objects": json.dumps([{"a": 0}] * 60_000),
    "a long string": json.dumps("x" * 900_000),
    "objects": json.dumps([{"a": 0}] * 34_000),
    "lists": json.dumps([[0]] * 74_000),
    "keys": json.dumps({f"{number:x}": 0 for number in range(60_000)}),
}
# Requests that are valid except for the place of JUNK.
BODIES = [
    ("POST", "/api/config/add", '{"key": "new", "value_type": "json", "value": JUNK}'),
    ("POST", "/api/config/update", '{"key": "k", "value_type": "json", "value": JUNK}'),
    ("POST", "/api/config/batch", '{"put": [{"key": "k", "value_type": "json", "value": JUNK}]}'),
    ("POST", "/api/upstream/node/register", '{"ns": "a", "host": "127.0.0.1", "port": 1, "metadata": JUNK}'),
    ("POST", "/api/resource/batch", '{"put": [{"kind": "policy", "name": "a", "spec": {"checks": JUNK}}]}'),
    ("POST", "/v3/discovery:endpoints", '{"resource_names": JUNK}'),
    ("PUT", "/v1/agent/service/register", '{"Name": "a", "Port": 1, "Tags": JUNK}'),
    ("PUT", "/v1/agent/check/register", '{"Name": "a", "ServiceID": "a", "Header": JUNK}'),
    ("PUT", "/v1/agent/check/update/a", '{"Status": JUNK}'),
    ("PUT", "/v1/kv/a", "JUNK"),
]
NACOS_FIELDS = [
    ("POST", "/nacos/v1/ns/instance?serviceName=a&ip=127.0.0.1&port=1", "metadata"),
    ("PUT", "/nacos/v1/ns/instance/beat?serviceName=a", "beat"),
    ("POST", "/nacos/v1/cs/configs?dataId=a&group=a", "content"),
    ("POST", "/nacos/v1/cs/configs/listener", "Listening-Configs"),
]


class MeasuredMember(Cluster):
    def memory(self, field):
        status = Path(f"/proc/{self.members[0].pid}/status").read_text()
        return int(re.search(rf"{field}:\s+(\d+) kB", status)[1]) * 1024

    def check_rejection(self, method, path, body, content_type="application/json"):
        # Resets the peak.
        Path(f"/proc/{self.members[0].pid}/clear_refs").write_text("5")
        before = self.memory("VmRSS")

        connection = http.client.HTTPConnection(self.api, timeout=TIMEOUT_SECONDS)
        # The member may have responded and closed before the whole body is sent.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, path, body, HEADERS | {"Content-Type": content_type})
        response = connection.getresponse()
        error = response.read()
        connection.close()

        request = f"{path} {body[:120]}"
        assert 400 <= response.status < 500, (request, error[:200])
        assert len(error) <= ERROR_MAX_BYTES, (request, error[:200])
        assert self.memory("VmHWM") - before <= max(REQUEST_MEMORY_MAX, 10 * len(body)), request


@pytest.fixture
def member(tmp_path):
    with MeasuredMember(tmp_path, "--adapters=consul,envoy,nacos,prometheus", size=1) as member:
        member.call("config/add", {"key": "k", "value": 1, "value_type": "int"})
        yield member


def test_each_endpoint_rejects_junk_cheaply(member, document):
    checked = 0
    for path, methods in document["paths"].items():
        content = methods.get("post", {}).get("requestBody", {}).get("content", {})
        schema = content.get("application/json", {}).get("schema", {})
        if "$ref" in schema:
            schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]

        for field in list(schema.get("properties", {}))[:1]:
            checked += 1
            for junk in JUNK.values():
                member.check_rejection("POST", path, f'{{"{field}": {junk}}}')
    assert checked > 30


@pytest.mark.parametrize("kind", JUNK)
def test_free_form_fields_and_adapters_reject_junk_cheaply(member, kind):
    for method, path, body in BODIES:
        member.check_rejection(method, path, body.replace("JUNK", JUNK[kind]))
    for method, path, field in NACOS_FIELDS:
        form = urlencode({field: JUNK[kind]}, safe='{}[]":,')
        member.check_rejection(method, path, form, "application/x-www-form-urlencoded")


@pytest.mark.parametrize(("resources", "objects"), [(1, 700_000), (22, 34_000), (150, 5_000)])
def test_a_batch_of_8_mb_is_rejected_cheaply(member, resources, objects):
    spec = {"checks": [{"a": 0}] * objects}
    put = [{"kind": "policy", "name": f"p{number}", "spec": spec} for number in range(resources)]
    member.check_rejection("POST", "/api/resource/batch", json.dumps({"put": put}))


@pytest.mark.parametrize(("keys", "value"), [(170_000, 0), (30, [{"a": 0}] * 25_000)], ids=["keys", "objects"])
def test_a_batch_of_the_configuration_of_8_mb_is_rejected_cheaply(member, keys, value):
    put = [{"key": "k", "value_type": "json", "value": value}] * keys
    member.check_rejection("POST", "/api/config/batch", json.dumps({"put": put}))


def test_stalled_readers_hold_bounded_memory_and_lock_nobody_out(member):
    metadata = {f"k{number}": "x" * 500 for number in range(14)}
    for port in range(1, 1_001):
        node = {"ns": "a", "host": "127.0.0.1", "port": port, "metadata": metadata, "ttl_seconds": 600}
        member.call("upstream/node/register", node)
    path = "/v1/health/service/a"
    response_bytes = len(fetch(member.api, path))
    before = member.memory("VmRSS")

    with ExitStack() as readers:
        for _ in range(700 * MB // response_bytes):
            reader = readers.enter_context(socket.socket())
            reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            reader.connect((member.hosts[0], API_PORT))
            # Readers of one response would share its memory.
            query = urlencode({"filter": f"Service.Port != {reader.getsockname()[1]}"})
            reader.sendall(f"GET {path}?{query}&token={ADMIN_TOKEN} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
            assert reader.recv(12) == b"HTTP/1.1 200"

        # The limit is 256 MiB. The peak also has memory that is freed but not reused yet, which varies with the load.
        assert member.memory("VmHWM") - before < 550 * MB
        assert len(fetch(member.api, path)) == response_bytes
