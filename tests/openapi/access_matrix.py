"""Sends the requests of the access matrix, which has a valid one for each endpoint."""

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from endpoints import NOT_FUZZED
from launcher import ROOT, Cluster, request


class Exchange(NamedTuple):
    method: str
    path: str
    body: object
    status: int
    content: bytes


def exchanges(member: Cluster) -> Iterator[Exchange]:
    matrix = (ROOT / "cluster/api/tests/api/access.txt").read_text()
    matrix = matrix.replace("$NODE", '"ns":"shop","host":"127.0.0.1","port":1')
    matrix = matrix.replace("$CLUSTER", member.call("cluster/status")["cluster_id"])
    matrix = matrix.replace("$PEM", (ROOT / "sdk/internal/tls/tests/shop.test.pem").read_text().replace("\n", " "))
    revision = "0"

    for method, path, text in re.findall(r"^(GET|POST) +(/api/\S+)[\w ]+(.*)$", matrix, re.MULTILINE):
        if path in NOT_FUZZED:
            continue
        body = json.loads(text.replace("$REVISION", revision)) if method == "POST" else None
        with request(member.api, method, path + text if method == "GET" else path, body) as response:
            revision = response.getheader("x-kenger-revision", revision)
            yield Exchange(method.lower(), path, body, response.status, response.read())
