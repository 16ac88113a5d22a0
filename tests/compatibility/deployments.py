"""Stores what releases 0.6 and 0.8 added about applications, and checks that it is in effect."""

from __future__ import annotations

import json
from typing import Any

from launcher import fetch, request
from member import Member
from stored import NAMESPACE, flatten

SETTINGS = {"SECRET": "芝麻 open"}
DEPLOYMENT = {"ns": NAMESPACE, "version": "v1", "command": "kenger deploy shop.prod", "settings": SETTINGS}
PORTLESS_SERVICE = "mailer"
ROLLED_BACK = "billing"


def populate(member: Member) -> None:
    member.call("inventory/deployment", DEPLOYMENT)
    member.call("inventory/crash", {"ns": NAMESPACE, "version": "v1", "worker": "jobs"})
    member.ctl("policy", "set", "empty", "--no-replay")
    fetch(member.api, "/v1/agent/service/register", {"Name": PORTLESS_SERVICE, "Address": "127.0.0.7"}, "PUT")

    node = {"ns": ROLLED_BACK, "host": "127.0.0.8", "port": 15018, "metadata": {"version": "v2"}}
    member.call("upstream/node/register", node)
    rollout = {"ns": ROLLED_BACK, "to": "v1", "manual": True}
    headers = {"X-Kenger-Reason": "kenger-deploy/rollback"}
    with request(member.api, "POST", "/api/upstream/rollout/start", rollout, headers) as response:
        assert response.status == 200, response.read()


def registry_content(member: Member) -> dict[str, Any]:
    return flatten({"portless": json.loads(fetch(member.api, f"/v1/health/service/{PORTLESS_SERVICE}"))})


def assert_settings_are_unsealed(member: Member) -> None:
    def changed(settings: dict[str, str]) -> Any:
        return member.call("inventory/deployment", {**DEPLOYMENT, "settings": settings})["changed"]

    assert changed({"SECRET": "another"}) == ["SECRET"]
    assert changed(SETTINGS) == []


def assert_rollback_is_known(member: Member) -> None:
    rollbacks = [rollout["ns"] for rollout in member.call("upstream/rollout/list") if rollout.get("rollback")]
    assert rollbacks == [ROLLED_BACK]
