"""Records the data directories of three members whose logs end at different entries. Works with every release."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

from launcher import KENGER, Cluster, eventually, fetch
from stored import flatten

NAMESPACE = "shop.prod"
# Only the leader has stored this write, so the cluster may apply or drop it.
UNACKNOWLEDGED = "unacknowledged"
NODES = 24
# Small enough that a data directory has a snapshot and later log entries, and that a lagging member needs a snapshot.
SNAPSHOT_FLAGS = ["--snapshot-after-entries=10", "--snapshot-keep-entries=2"]


class ThreeMembers(Cluster):
    def __init__(self, directory: Path, *flags: str, kenger: Path = KENGER) -> None:
        # No lease may end during a test.
        super().__init__(directory, "--node-ttl=1h", "--node-delete-after=2h", *flags, kenger=kenger)

    def read(self, index: int, path: str) -> Any:
        return json.loads(fetch(self.apis[index], f"/api/{path}"))["data"]

    def content(self, index: int) -> dict[str, Any]:
        """Returns what a member reports about the acknowledged writes."""
        return flatten(self.read(index, f"upstream/node/list?ns={NAMESPACE}"))

    def data_format(self, index: int) -> int:
        return int(json.loads((self.data_dir(index) / "store.json").read_text())["format"])


def populate(cluster: ThreeMembers) -> dict[str, Any]:
    """Kills the members one after the other, with writes in between. Returns the content and the roles."""
    leader = cluster.leader()
    behind, follower = (index for index in cluster.members if index != leader)

    def write(path: str, body: object) -> None:
        fetch(cluster.apis[leader], f"/api/upstream/{path}", body)

    def last_log_index(index: int) -> int:
        return int(cluster.read(index, "cluster/status")["members"][index]["last_log_index"])

    def kill(index: int) -> int:
        tail = last_log_index(index)
        cluster.kill_member(index)
        return tail

    nodes = [{"ns": NAMESPACE, "host": "127.0.0.2", "port": 15100 + number} for number in range(NODES)]
    for node in nodes[:3]:
        write("node/register", {**node, "metadata": {"version": "v1"}})
    eventually(lambda: last_log_index(behind) == last_log_index(leader))
    tails = [kill(behind)]

    for node in nodes[3:]:
        write("node/register", {**node, "metadata": {"version": "v2"}})
    write("node/deregister", nodes[0])
    write("node/weight", {**nodes[1], "weight": 7})
    content = cluster.content(leader)
    tails.append(kill(follower))

    with suppress(ConnectionError):
        write("namespace/add", {"name": UNACKNOWLEDGED})
    tails.append(kill(leader))

    assert tails[0] < tails[1] < tails[2], tails
    return {"content": content, "members": {"behind": behind, "follower": follower, "leader": leader}}
