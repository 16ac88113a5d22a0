"""Stores two Nacos services whose names collide, which get separate namespaces since release 0.13."""

from __future__ import annotations

from urllib.parse import urlencode

from front_door import nacos_instances
from launcher import fetch
from member import Member

PORTS = {"web.PAY": 15041, "PAY@@web": 15042}


def register(member: Member, service: str, port: int) -> None:
    metadata = '{"preserved.heart.beat.timeout": "3600000"}'
    instance = {"serviceName": service, "ip": "127.0.0.8", "port": port, "metadata": metadata}
    fetch(member.api, f"/nacos/v1/ns/instance?{urlencode(instance)}", method="POST")


def populate(member: Member) -> None:
    for service, port in PORTS.items():
        register(member, service, port)


def assert_kept_apart(member: Member) -> None:
    for service, port in PORTS.items():
        register(member, service, port + 10)

    namespaces = {node["port"]: node["ns"] for node in member.call("upstream/node/list")}
    assert len({namespaces[port] for port in PORTS.values()}) == len(PORTS)
    for service, port in PORTS.items():
        assert namespaces[port + 10] == namespaces[port]
        assert {host["port"] for host in nacos_instances(member, {"serviceName": service})} == {port, port + 10}
