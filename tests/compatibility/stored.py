"""Fills a registry with namespaces, nodes, rollouts and configuration, and reads them back."""

from __future__ import annotations

import json
from collections.abc import Container
from typing import Any

from launcher import ADMIN_PORT, fetch, wait_until
from member import Member

NAMESPACE = "shop.prod"
# Deregistered after an operator set its weight, which releases since 0.2 remember.
DEPARTED_NODE = {"ns": NAMESPACE, "host": "127.0.0.9", "port": 15019}
DEPARTED_WEIGHT = 7

LISTS = ["upstream/namespace/list", "upstream/node/list", "upstream/rollout/list", "config/list"]
# Fields that describe a running process instead of stored data.
VOLATILE_FIELDS = {"last_heartbeat", "now", "healthy", "reason", "verdict", "coded_verdict"}


def populate(member: Member) -> None:
    def register(namespace: str, host: str, port: int, **fields: object) -> dict[str, object]:
        address = {"ns": namespace, "host": host, "port": port}
        member.call("upstream/node/register", {**address, **fields})
        return address

    member.call("upstream/namespace/add", {"name": NAMESPACE, "description": "商店", "health_path": "/healthz"})
    member.call("upstream/namespace/add", {"name": "empty"})
    member.call("upstream/namespace/add", {"name": "deleted"})
    member.call("upstream/namespace/delete", {"name": "deleted"})

    register(NAMESPACE, "127.0.0.2", 15011, metadata={"version": "v1", "team": "支付"})
    canary = register(NAMESPACE, "127.0.0.3", 15012, weight=50, health_path="/up", metadata={"version": "v2"})
    member.call("upstream/node/weight", {**canary, "weight": 3})
    register("orders", "localhost", 15013, metadata={"version": "v1"})
    register("orders", "127.0.0.4", 15014, ttl_seconds=1, metadata={"version": "v1"})
    wait_until("a node is offline", lambda: "offline" in json.dumps(member.call("upstream/node/list")))

    draining = register("orders", "127.0.0.5", 15015, zone="east", metadata={"version": "v1"})
    member.call("upstream/node/drain", draining)

    # The long text is split across several of sled's values.
    values = {"str": "长" * 2000, "int": -7, "float": 0.25, "bool": True, "json": {"a": [1, None]}}
    for kind, value in values.items():
        member.call("config/add", {"key": f"shop.{kind}", "value": value, "value_type": kind, "description": kind})
    member.call("config/add", {"key": "api_tokens", "value": ["stored-token"], "value_type": "json"})

    rule = {"key": {"header": "x-tester"}, "value": "yes", "version": "v2"}
    split = {"shares": {"v1": 95, "v2": 5}, "sticky": {"cookie": "user"}, "rules": [rule]}
    member.call("upstream/split/set", {"ns": NAMESPACE, **split})
    member.call("upstream/rollout/start", {"ns": "orders", "to": "v2", "manual": True})
    member.call("upstream/rollout/abort", {"ns": "orders"})
    member.call("upstream/rollout/start", {"ns": "orders", "to": "v3", "steps": [10, 100], "manual": True})

    member.call("upstream/node/register", DEPARTED_NODE)
    member.call("upstream/node/weight", {**DEPARTED_NODE, "weight": DEPARTED_WEIGHT})
    member.call("upstream/node/deregister", DEPARTED_NODE)


def registry_content(member: Member) -> dict[str, Any]:
    return flatten({path: member.call(path) for path in LISTS})


def gateway_content(host: str) -> dict[str, Any]:
    config = json.loads(fetch(f"{host}:{ADMIN_PORT}", "/config"))
    nodes = {NAMESPACE: json.loads(fetch(f"{host}:{ADMIN_PORT}", "/nodes"))[NAMESPACE]}
    return flatten({"cluster_id": config["cluster_id"], "revision": config["revision"], "nodes": nodes})


def flatten(value: Any, path: str = "", volatile: Container[str] = VOLATILE_FIELDS) -> dict[str, Any]:
    """Maps the path of each JSON leaf to its value, so that a comparison can ignore fields that are new."""
    if isinstance(value, list):
        value = {"length": len(value), **{str(index): item for index, item in enumerate(value)}}
    if not isinstance(value, dict):
        return {path: value}

    leaves = {}
    for key, item in value.items():
        if key not in volatile:
            leaves.update(flatten(item, f"{path}/{key}", volatile))
    return leaves
