"""Stores Consul's keys, which exist since release 0.5, and checks that they can be used."""

from __future__ import annotations

import http.client
import json
from contextlib import closing
from typing import Any

from launcher import ADMIN_TOKEN, TIMEOUT_SECONDS, fetch
from member import Member
from stored import flatten

VALUES = {"shop/": b"", "shop/text": "limit=二十".encode(), "shop/binary": b"\xff\x00\xfe"}


def put(member: Member, target: str, value: bytes) -> bool:
    with closing(http.client.HTTPConnection(member.api, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("PUT", f"/v1/kv/{target}", value, {"X-Consul-Token": ADMIN_TOKEN})
        return json.load(connection.getresponse()) is True


def populate(member: Member) -> None:
    for flags, (key, value) in enumerate(VALUES.items()):
        assert put(member, f"{key}?flags={flags}", value)


def registry_content(member: Member) -> dict[str, Any]:
    entries = json.loads(fetch(member.api, "/v1/kv/?recurse"))
    return flatten({"kv": {entry["Key"]: entry for entry in entries}})


def assert_usable(member: Member, recorded: dict[str, Any]) -> None:
    assert {key: fetch(member.api, f"/v1/kv/{key}?raw") for key in VALUES} == VALUES

    conditional = f"shop/text?cas={recorded['/kv/shop/text/ModifyIndex']}"
    assert put(member, conditional, b"first")
    assert not put(member, conditional, b"second")
