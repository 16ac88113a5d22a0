"""Checks `/openapi.json` against the contract examples and a live member."""

import json
from typing import Any

import jsonschema_rs
import schemathesis
from access_matrix import exchanges
from endpoints import NOT_FUZZED
from launcher import ROOT, Cluster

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
    paths = set()
    for exchange in exchanges(member):
        paths.add(exchange.path)
        operation = document["paths"][exchange.path][exchange.method]
        if "requestBody" in operation:
            validate(document, exchange.body, operation["requestBody"])

        description = operation["responses"]["200" if exchange.status == 200 else "default"]
        if "application/json" in description["content"]:
            validate(document, json.loads(exchange.content), description)

    assert paths == {path for path in document["paths"] if path.startswith("/api/")} - set(NOT_FUZZED)
