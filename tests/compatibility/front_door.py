"""Stores what releases have stored since 0.4: routes, certificates, tokens, policies and the data of adapters."""

from __future__ import annotations

import json
import socket
import ssl
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from launcher import ADMIN_PORT, PEER_SECRET, TIMEOUT_SECONDS, eventually, fetch
from member import Member
from stored import NAMESPACE, flatten

# The peer secret seals the private keys.
MEMBER_FLAGS = [f"--peer-secret={PEER_SECRET}", "--adapters=consul,envoy,nacos,prometheus,traefik"]
HTTP_PORT = 15088
HTTPS_PORT = 15443
# Nothing in a recording may expire while it is in use.
LIFETIME_DAYS = 36_500

UPLOADED_HOST = "shop.test"
STATIC_NODE = {"ns": "legacy", "host": "127.0.0.6", "port": 15016}
CONSUL_SERVICE = "cart"
NACOS_SERVICE = {"serviceName": "PAY@@billing", "namespaceId": "test"}
NACOS_CONFIG = {"tenant": "test", "group": "PAY", "dataId": "billing.properties"}
NACOS_INSTANCE = {**NACOS_SERVICE, "ip": "127.0.0.8", "port": "15018", "clusterName": "east"}

# Fields that describe a running process instead of stored data.
VOLATILE_FIELDS = {"now", "missing_on", "routable_nodes"}

RESOURCES = f"""
[policy."{NAMESPACE}"]
health = {{ host = "shop.test", statuses = "2xx,401", interval = "7s", timeout = "3s", rise = 3, fall = 4 }}
timeouts = {{ connect = "4s", response = "5m", tunnel_idle = "2h" }}
balance = {{ method = "least-requests", affinity = "cookie" }}
rollout = {{ steps = [10, 50, 100], checks = ["/"], allow = ["redirects"], step_seconds = 90, no_retry = true }}

[policy.legacy]
upstream = {{ protocol = "h2", server_name = "legacy.test" }}
rollout = {{ auto = true }}

[route."shop.test"]
namespace = "{NAMESPACE}"
compress = true
response_headers = {{ set = {{ x-frame-options = "DENY" }}, remove = ["server"] }}

[route."shop.test/api"]
namespace = "orders"
strip_prefix = true
body_max = "1K"
rate = "50/s"
burst = 100
timeout = "5m"
request_headers = {{ set = {{ x-tenant = "shop" }}, remove = ["x-user"] }}

[route."shop.test=/old"]
redirect = "https://shop.test/new"
strip_prefix = true
status = 302
allow_http = true

[route."internal@*.admin.test"]
namespace = "legacy"
buffer = false
"""


def self_signed(file: Path, subject_alt_name: str) -> Path:
    """Writes a certificate and its key into one PEM file."""
    key = file.with_suffix(".key")
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", f"/CN={file.stem}", "-days", str(LIFETIME_DAYS), "-keyout", str(key)]
    command += ["-addext", f"subjectAltName={subject_alt_name}", "-addext", "basicConstraints=critical,CA:FALSE"]
    certificate = subprocess.run(command, capture_output=True, check=True, timeout=TIMEOUT_SECONDS).stdout

    file.write_bytes(certificate + key.read_bytes())
    key.unlink()
    return file


def populate(member: Member, certificate: Path) -> dict[str, str]:
    """Adds to `stored.populate`. `certificate` is for `UPLOADED_HOST`. Returns the tokens by their names."""
    eventually(lambda: fetch(member.api, "/api/tls/ca"))
    member.call("upstream/node/register-static", {**STATIC_NODE, "metadata": {"version": "v1"}})
    register_with_consul(member)
    register_with_nacos(member)

    resources = member.directory / "resources.toml"
    resources.write_text(RESOURCES)
    member.ctl("apply", resources, "--reason", "上线")
    member.ctl("cert", "add", certificate, "--default")

    member.call("config/add", {"key": "shop.undo", "value": "before", "value_type": "str"})
    member.call("config/update", {"key": "shop.undo", "value": "after"})
    fetch(member.api, "/ui/login", {})
    return issue_tokens(member)


def issue_tokens(member: Member) -> dict[str, str]:
    tokens = {
        "edge": member.token("edge", "gateway", "--keys"),
        "app": member.token("app", "register", "--ns=legacy", "--read-config=shop.", f"--ttl={LIFETIME_DAYS}d"),
        "expired": member.token("expired", "admin", "--ttl=1s"),
        "revoked": member.token("revoked", "admin"),
    }
    member.ctl("token", "revoke", "revoked")
    return tokens


def register_with_consul(member: Member) -> None:
    service = {
        "ID": f"{CONSUL_SERVICE}-1",
        "Name": CONSUL_SERVICE,
        "Address": "127.0.0.7",
        "Port": 15017,
        "Tags": ["primary", "version=v1"],
        "Meta": {"team": "支付"},
        "Weights": {"Passing": 2, "Warning": 1},
        "TaggedAddresses": {"lan": {"Address": "127.0.0.7", "Port": 15027}},
        "Check": {"CheckID": "cart-ttl", "Name": "heartbeat", "TTL": "1h"},
    }
    fetch(member.api, "/v1/agent/service/register", service, "PUT")

    # Nothing listens there, so the leader's check stays critical.
    check = {"HTTP": "http://127.0.0.7:15037/health", "Interval": "1s", "Header": {"X-Check": ["yes"]}}
    checked = {"ID": "stock-1", "Name": "stock", "Address": "127.0.0.7", "Port": 15037, "Check": check}
    fetch(member.api, "/v1/agent/service/register", checked, "PUT")
    fetch(member.api, "/v1/agent/service/maintenance/stock-1?enable=true", method="PUT")


def register_with_nacos(member: Member) -> None:
    # The long entry exceeds the limits of a node's own metadata.
    metadata = f'{{"version": "v1", "preserved.heart.beat.timeout": "3600000", "long": "{"x" * 2000}"}}'
    instance = {**NACOS_INSTANCE, "weight": "2.5", "metadata": metadata}
    fetch(member.api, f"/nacos/v1/ns/instance?{urlencode(instance)}", method="POST")

    # Nothing listens there, so it becomes unhealthy.
    persistent = {"serviceName": "database", "ip": "127.0.0.8", "port": "15038", "ephemeral": "false"}
    fetch(member.api, f"/nacos/v1/ns/instance?{urlencode(persistent)}", method="POST")
    eventually(lambda: [host["healthy"] for host in nacos_instances(member, {"serviceName": "database"})], [False])

    config = {**NACOS_CONFIG, "content": "limit=二十"}
    fetch(member.api, f"/nacos/v1/cs/configs?{urlencode(config)}", method="POST")


def nacos_instances(member: Member, service: dict[str, str]) -> Any:
    return json.loads(fetch(member.api, f"/nacos/v1/ns/instance/list?{urlencode(service)}"))["hosts"]


def registry_content(member: Member) -> dict[str, Any]:
    def by(field: str, items: list[dict[str, Any]]) -> dict[str, Any]:
        return {str(item[field]): item for item in items}

    def adapter(path: str) -> Any:
        return json.loads(fetch(member.api, path))

    certificates = by("name", member.call("cert/list")["certificates"])
    content = {
        "resources": member.call("resource/list"),
        "tokens": by("name", member.call("token/list")),
        "audit": by("id", member.call("audit/list?limit=1000&show_secrets=true")["entries"]),
        "ca": fetch(member.api, "/api/tls/ca").decode(),
        "acme": member.call("acme/status"),
        # The state of an unfinished order changes as soon as a leader resumes it.
        "certificates": {name: status for name, status in certificates.items() if status.get("certificate")},
        "consul": {name: adapter(f"/v1/health/service/{name}") for name in [CONSUL_SERVICE, "stock"]},
        "nacos": nacos_instances(member, NACOS_SERVICE) + nacos_instances(member, {"serviceName": "database"}),
        "nacos-config": fetch(member.api, f"/nacos/v1/cs/configs?{urlencode(NACOS_CONFIG)}").decode(),
    }
    return flatten(content, volatile=VOLATILE_FIELDS)


def gateway_content(host: str) -> dict[str, Any]:
    admin = f"{host}:{ADMIN_PORT}"
    policies = json.loads(fetch(admin, "/config"))["namespaces"]
    return flatten({"routes": json.loads(fetch(admin, "/routes")), "policies": policies}, volatile=VOLATILE_FIELDS)


def gateway_flags(host: str) -> list[str]:
    return [f"--http={host}:{HTTP_PORT}", f"--https={host}:{HTTPS_PORT}", "--name=edge"]


def served_certificate(gateway_host: str, server_name: str) -> bytes:
    """Returns the certificate as DER. The handshake proves that the gateway has its key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE

    with (
        socket.create_connection((gateway_host, HTTPS_PORT), TIMEOUT_SECONDS) as connection,
        context.wrap_socket(connection, server_hostname=server_name) as tls,
    ):
        return tls.getpeercert(binary_form=True) or b""
