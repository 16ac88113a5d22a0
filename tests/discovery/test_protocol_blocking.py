"""Blocked clients end with what a linearizable read returns, whatever has changed meanwhile."""

import contextlib
import json
import os
import random
import subprocess
import threading

import pytest
from adapters import AdapterCluster
from consul_wire import Client
from launcher import eventually, request

NS = "web"
TIMERS = ["--node-ttl=1s", "--node-delete-after=2s"]


def consul(path):
    def read(cluster, index):
        query = {"index": index, "wait": "10m"} if index else {"consistent": 1}
        reply = Client(cluster.api).get(path, **query)
        return reply.revision, reply.json

    return read


def sync(cluster, index):
    query = f"since={index}&wait=60s" if index else ""
    with request(cluster.api, "GET", f"/api/upstream/sync?ns={NS}&{query}") as response:
        return int(response.headers["X-Kenger-Revision"]), json.load(response)["data"]


READS = {"health": consul(f"health/service/{NS}"), "catalog": consul(f"catalog/service/{NS}"), "sync": sync}


class Followers:
    """Each client keeps what it has until its index changes, as Prometheus does."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.known = dict.fromkeys(READS)
        for name in READS:
            threading.Thread(target=self._follow, args=(name,), daemon=True).start()

    def _follow(self, name):
        index = 0
        # Until the member ends.
        with contextlib.suppress(Exception):
            while True:
                latest, data = READS[name](self.cluster, index)
                if latest != index:
                    index, self.known[name] = latest, data

    def expect_current(self):
        eventually(
            lambda: [name for name, read in READS.items() if read(self.cluster, 0)[1] != self.known[name]], [], 20
        )


@pytest.fixture
def own(tmp_path):
    with AdapterCluster(tmp_path, *TIMERS, size=1) as cluster:
        cluster.ctl("ns", "add", NS)
        yield cluster


def register(cluster, port, version, ttl_seconds=3600):
    node = {"ns": NS, "host": "127.0.0.1", "port": port, "ttl_seconds": ttl_seconds, "metadata": {"version": version}}
    cluster.call("upstream/node/register", node)


def test_the_expiry_of_the_last_node_and_a_policy_reach_blocked_clients(own):
    followers = Followers(own)
    register(own, 1, "v1")
    register(own, 2, "v1", ttl_seconds=1)
    eventually(lambda: len(own.nodes(NS)), 1)
    followers.expect_current()

    # With automatic rollouts, v2 is a fallback.
    own.ctl("split", "set", NS, "v1")
    register(own, 3, "v2")
    own.call("upstream/node/deregister", {"ns": NS, "host": "127.0.0.1", "port": 1})
    for flag in ["--auto-rollout", "--auto-rollout=false"]:
        followers.expect_current()
        own.ctl("policy", "set", NS, flag)
    followers.expect_current()


def test_blocked_clients_follow_random_changes(own):
    chance = random.Random(1)
    followers = Followers(own)
    for _ in range(40):
        port, version = chance.randint(1, 3), chance.choice(["v1", "v2"])
        address = f"127.0.0.1:{port}"
        command = chance.choice(
            [
                ["node", "register", NS, address, "-m", f"version={version}", "--ttl", chance.choice(["1s", "1h"])],
                ["node", "register", NS, address, "-m", f"version={version}", "--ttl", "1h"],
                ["node", "deregister", NS, address],
                ["node", "weight", NS, address, chance.choice(["0", "7"])],
                ["split", "set", NS, version, "--yes"],
                ["split", "clear", NS, "--yes"],
                ["policy", "set", NS, f"--auto-rollout={chance.choice(['true', 'false'])}"],
            ]
        )
        # Many of them do not apply to the state.
        try:
            own.ctl(*command)
        except subprocess.CalledProcessError as error:
            if error.returncode == os.EX_USAGE:
                raise
        followers.expect_current()
