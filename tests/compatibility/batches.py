"""Stores batches of the configuration, which exist since release 0.13, and checks that each is undone whole."""

from __future__ import annotations

from typing import Any

from member import Member

PREFIX = "db."
# The configuration before the first batch, and after each one.
STATES = [
    {"db.user": "shop", "db.url": "postgres://db.test"},
    {"db.user": "shop2", "db.password": "芝麻 open"},
    {"db.user": "shop3", "db.pool": "8"},
]


def populate(member: Member) -> None:
    """Call it early, so that a snapshot has the batch's audit record."""
    for key, value in STATES[0].items():
        member.call("config/add", {"key": key, "value": value, "value_type": "str", "description": "数据库"})
    write_batch(member, 1)


def append_to_log(member: Member) -> None:
    """Call it last, so that the log still has the batch's command."""
    write_batch(member, 2)


def write_batch(member: Member, number: int) -> None:
    before, after = STATES[number - 1], STATES[number]
    put = [{"key": key, "value": value, "value_type": "str"} for key, value in after.items()]
    member.call("config/batch", {"put": put, "delete": [{"key": key} for key in before if key not in after]})


def assert_each_is_undone_whole(member: Member) -> None:
    def values() -> dict[str, Any]:
        return {entry["key"]: entry["value"] for entry in member.call(f"config/list?prefix={PREFIX}")["items"]}

    entries = member.call("audit/list?limit=1000")["entries"]
    revisions = sorted((entry["revision"] for entry in entries if entry["action"] == "config/batch"), reverse=True)

    assert values() == STATES[-1]
    for revision, expected in zip(revisions, reversed(STATES[:-1]), strict=True):
        member.call("audit/undo", {"revision": revision})
        assert values() == expected
