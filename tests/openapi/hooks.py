"""Schemathesis hook that keeps generated nodes on loopback."""

from __future__ import annotations

import re
from typing import Any

import schemathesis

HOST = re.compile(r"[A-Za-z0-9._:-]{1,128}")


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: schemathesis.Case[Any], kwargs: object) -> None:
    if not isinstance(case.body, dict):
        return

    # A host that violates its schema stays, so that the member must still reject it.
    host = case.body.get("host")
    if isinstance(host, str) and HOST.fullmatch(host):
        case.body["host"] = "127.0.0.1"
