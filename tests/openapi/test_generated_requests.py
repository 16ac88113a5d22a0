"""Sends requests that schemathesis generates from `/openapi.json`. `KENGER_OPENAPI_SEED` selects other ones."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from endpoints import NOT_FUZZED
from launcher import ADMIN_TOKEN, Cluster, environment

SEED = os.environ.get("KENGER_OPENAPI_SEED", "1")
RUN_TIMEOUT_SECONDS = 900

CONFORMANCE_CHECKS = (
    "not_a_server_error,content_type_conformance,response_headers_conformance,response_schema_conformance"
)

Json = dict[str, Any]


def fuzz(member: Cluster, document: Json, *flags: str) -> None:
    for path in NOT_FUZZED:
        del document["paths"][path]

    # A generated `wait` can block a request for five minutes.
    for schema in document["components"]["schemas"].values():
        schema.get("properties", {}).pop("wait", None)
    for item in document["paths"].values():
        for operation in item.values():
            operation["parameters"] = [it for it in operation.get("parameters", []) if it["name"] != "wait"]

    directory = member.directory
    (directory / "openapi.json").write_text(json.dumps(document))
    command = [
        *(sys.executable, "-m", "schemathesis.cli", "run", "openapi.json"),
        f"--url=http://{member.api}",
        f"--header=Authorization: Bearer {ADMIN_TOKEN}",
        f"--seed={SEED}",
        "--generation-database=none",
        "--generation-with-security-parameters=false",
        "--suppress-health-check=all",
        "--max-redirects=0",
        "--request-timeout=60",
        "--no-shrink",
        "--warnings=off",
        *flags,
    ]
    variables = environment(PYTHONPATH=str(Path(__file__).parent), SCHEMATHESIS_HOOKS="hooks", PYTHONHASHSEED="0")
    subprocess.run(command, cwd=directory, env=variables, check=True, timeout=RUN_TIMEOUT_SECONDS)


def narrow_requests(document: Json, values: dict[str, list[object]]) -> None:
    """Limits named schemas to some values, in copies that only requests refer to."""

    def copy(part: object) -> Any:
        return json.loads(json.dumps(part).replace("#/components/schemas/", "#/components/schemas/Request."))

    schemas = document["components"]["schemas"]
    schemas.update({f"Request.{name}": copy(schema) for name, schema in schemas.items()})
    schemas.update({f"Request.{name}": {"type": schemas[name]["type"], "enum": values[name]} for name in values})

    for item in document["paths"].values():
        for operation in item.values():
            operation.update({key: copy(operation[key]) for key in ("parameters", "requestBody") if key in operation})


def test_requests_outside_the_schemas_are_rejected(member: Cluster, document: Json) -> None:
    # Members accept a set with a repeated item, although that is not its canonical spelling.
    document = json.loads(json.dumps(document).replace('"uniqueItems": true', '"uniqueItems": false'))
    # They accept all 64 bits of an unsigned integer, for which OpenAPI has no format.
    document = json.loads(json.dumps(document).replace('"int64"', '"uint64"'))
    # Null is the same as absence: for a metadata value, a part of a file's object, and an optional field.
    schemas = document["components"]["schemas"]
    for strings in [schemas["Metadata"], schemas["FileObject"]["properties"]["parts"]]:
        strings["additionalProperties"] = {"anyOf": [strings["additionalProperties"], {"type": "null"}]}
    for schema in schemas.values():
        for name, field in schema.get("properties", {}).items():
            if name not in schema.get("required", []) and '"null"' not in json.dumps(field):
                schema["properties"][name] = {"anyOf": [field, {"type": "null"}]}
    fuzz(member, document, "--phases=coverage", f"--checks={CONFORMANCE_CHECKS},negative_data_rejection")


def test_responses_about_existing_objects_match_their_schemas(member: Cluster, document: Json) -> None:
    # Random names would only find 404.
    existing: dict[str, list[object]] = {
        "NamespaceName": ["shop", "bank"],
        "Namespaces": ["shop", "shop,bank"],
        "Port": [1, 2],
        "NodeId": [1, 2, 3, 4],
        "ServiceVersion": ["v1", "v2"],
        "Shares": [{"v1": 99.5, "v2": 0.5}],
        "Steps": [[10, 100]],
        "KindName": ["policy"],
        "ResourceName": ["shop", "bank"],
        "TokenName": ["ci", "other"],
        "ConfigKey": ["k", "other"],
        "ClusterId": [member.call("cluster/status")["cluster_id"], "0" * 32],
    }
    narrow_requests(document, existing)
    fuzz(member, document, "--phases=fuzzing", "--mode=positive", "--max-examples=6", f"--checks={CONFORMANCE_CHECKS}")
