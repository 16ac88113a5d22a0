"""Consul's protocol, as its clients depend on it."""

import http.client
import json
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple
from urllib.parse import urlencode

from launcher import ADMIN_PORT, ADMIN_TOKEN, TIMEOUT_SECONDS, eventually, new_host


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

    def register(self, name, port, **fields):
        reply = self.put("agent/service/register", {"Name": name, "ID": f"{name}-{port}", "Port": port, **fields})
        assert reply.status == 200, reply.body

    def ports(self, name, **query):
        return sorted(entry["Service"]["Port"] for entry in self.get(f"health/service/{name}", **query).json)


def test_the_first_responses_after_a_restart_of_all_members_are_true(own_cluster):
    cluster = own_cluster
    requests = []
    for api in cluster.apis:
        client = Client(api)
        for port, path in [(1, "service/deregister/web-1"), (2, "check/pass/service:web-2")]:
            client.register("web", port, Check={"TTL": "1h"})
            requests.append((client, f"agent/{path}"))
    for index in range(len(cluster.apis)):
        cluster.kill_member(index)

    def first_result(client, path):
        return eventually(lambda: (status := client.put(path).status) < 500 and status)

    with ThreadPoolExecutor(len(requests)) as pool:
        results = [pool.submit(first_result, *request) for request in requests]
        cluster.start()
    assert {result.result() for result in results} == {200}
    assert client.ports("web") == [2, 2, 2]


def test_a_watch_through_a_gateway_leaves_a_member_that_hangs(own_cluster):
    cluster = own_cluster
    host, _ = cluster.gateway("web")
    client = Client(f"{host}:{ADMIN_PORT}")
    index = client.get("health/service/web").revision
    waiting = client.send("GET", "health/service/web", index=index, wait="10m")

    cluster.members.pop(cluster.leader()).send_signal(signal.SIGSTOP)
    assert waiting().status == 200
    eventually(lambda: client.put("agent/service/register", {"Name": "web", "Port": 1}).status, 200)
    assert client.ports("web", index=index) == [1]
