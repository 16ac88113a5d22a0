"""Checks `/openapi.json` against the contract examples and a live member."""

import json
import re
from typing import Any

import jsonschema_rs
import schemathesis
from endpoints import NOT_FUZZED
from launcher import ROOT, Cluster, request

Json = dict[str, Any]


def validate(document: Json, body: object, description: Json) -> None:
    schema = description["content"]["application/json"]["schema"]
    jsonschema_rs.validate({**schema, "components": document["components"]}, body)


def test_the_document_is_valid_and_describes_the_contract_examples(document: Json) -> None:
    assert document["openapi"].startswith("3.1.")
    schemathesis.openapi.from_dict(document).validate()

    contracts = [json.loads(file.read_text()) for file in sorted((ROOT / "sdk/contract").glob("*.json"))]
    examples = [(contract, example) for contract in contracts for example in contract.get("valid", [])]
    assert examples

    for contract, example in examples:
        operation = document["paths"][contract["path"]][contract["method"].lower()]
        if "request" in example:
            validate(document, example.get("canonical", example["request"]), operation["requestBody"])
        if "response" in example:
            validate(document, example["response"], operation["responses"]["200"])


def test_the_requests_of_the_access_matrix_and_their_responses_match(member: Cluster, document: Json) -> None:
    """Covers the successful responses that generated requests rarely reach."""
    matrix = (ROOT / "cluster/api/tests/api/access.txt").read_text()
    matrix = matrix.replace("$NODE", '"ns":"shop","host":"127.0.0.1","port":1')
    matrix = matrix.replace("$CLUSTER", member.call("cluster/status")["cluster_id"])
    matrix = matrix.replace("$PEM", (ROOT / "sdk/internal/tls/tests/shop.test.pem").read_text().replace("\n", " "))
    revision = "0"
    statuses = {}

    for method, path, text in re.findall(r"^(GET|POST) +(/api/\S+)[\w ]+(.*)$", matrix, re.MULTILINE):
        if path in NOT_FUZZED:
            continue
        operation = document["paths"][path][method.lower()]
        body = json.loads(text.replace("$REVISION", revision)) if method == "POST" else None
        if "requestBody" in operation:
            validate(document, body, operation["requestBody"])

        with request(member.api, method, path + text if method == "GET" else path, body) as response:
            statuses[path] = response.status
            revision = response.getheader("x-kenger-revision", revision)
            description = operation["responses"]["200" if response.status == 200 else "default"]
            if "application/json" in description["content"]:
                validate(document, json.load(response), description)

    assert statuses.keys() == {path for path in document["paths"] if path.startswith("/api/")} - set(NOT_FUZZED)
