"""Speaks Consul's protocol without a client's defaults, and starts a real Consul."""

import http.client
import json
import os
from typing import NamedTuple
from urllib.parse import urlencode

import pytest
from launcher import ADMIN_TOKEN, TIMEOUT_SECONDS, eventually, new_host


class Reply(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def revision(self):
        return int(self.headers["X-Consul-Index"])


class Client:
    """Each client is another machine, unless it has a `source`."""

    def __init__(self, address, token=ADMIN_TOKEN, source=None):
        self.address = address
        self.headers = {"X-Consul-Token": token} if token else {}
        self.source = source or new_host()

    def send(self, method, path, body=None, **query):
        """Returns a function that waits for the response."""
        connection = http.client.HTTPConnection(self.address, None, TIMEOUT_SECONDS, (self.source, 0))
        body = json.dumps(body) if isinstance(body, dict) else body
        connection.request(method, f"/v1/{path}?{urlencode(query)}", body, self.headers)

        def receive():
            response = connection.getresponse()
            return Reply(response.status, response.read(), response.headers)

        return receive

    def get(self, path, **query):
        return self.send("GET", path, **query)()

    def put(self, path, body=None, **query):
        return self.send("PUT", path, body, **query)()

    def delete(self, path, **query):
        return self.send("DELETE", path, **query)()

    def register(self, name, port, **fields):
        reply = self.put("agent/service/register", {"Name": name, "ID": f"{name}-{port}", "Port": port, **fields})
        assert reply.status == 200, reply.body

    def ports(self, name, **query):
        return sorted(entry["Service"]["Port"] for entry in self.get(f"health/service/{name}", **query).json)


def start_consul(processes, host):
    """Returns its address. Like a machine in Kenger, the node is named after its host."""
    program = os.environ.get("KENGER_TEST_CONSUL")
    if not program:
        pytest.skip("KENGER_TEST_CONSUL is not set")

    flags = [f"-bind={host}", f"-client={host}", f"-node={host}", "-hcl=disable_update_check=true"]
    processes.spawn("consul", program, "agent", "-dev", '-hcl=check_update_interval="0s"', *flags)
    address = f"{host}:8500"
    client = Client(address)
    eventually(lambda: b'"wan"' in client.get("health/service/consul").body)
    return address
