import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from launcher import Cluster, fetch


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Cluster]:
    """A member with one of each object, so that lists are not empty. There is no gateway to connect to the nodes."""
    with Cluster(tmp_path, "--node-ttl=1h", "--node-delete-after=2h", size=1) as member:
        for ns in ("shop", "bank"):
            for port in (1, 2):
                node = {"ns": ns, "host": "127.0.0.1", "port": port, "metadata": {"version": f"v{port}"}}
                member.call("upstream/node/register", node)
        member.call("upstream/rollout/start", {"ns": "shop", "to": "v2", "manual": True})
        member.call("config/add", {"key": "k", "value": 1, "value_type": "int"})
        member.call("resource/batch", {"put": [{"kind": "policy", "name": "shop", "spec": {}}]})
        member.call("token/create", {"name": "ci", "rights": {"role": "read"}})
        yield member


@pytest.fixture
def document(member: Cluster) -> Any:
    """The document with closed enums: a member may use and accept only the values of its own release."""
    return json.loads(fetch(member.api, "/openapi.json").replace(b'"x-extensible-enum"', b'"enum"'))
