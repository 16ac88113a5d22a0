"""The address of a service whose program names none."""

import contextlib
import logging
import socket
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Optional
from urllib.parse import urlsplit

from .._system.listeners import tcp_listeners

log = logging.getLogger("kengerkit")

LOOPBACK = "127.0.0.1"
#: It is reserved for documentation, and stands for any address behind the default route.
BEHIND_DEFAULT_ROUTE = "http://192.0.2.1"


def detect(members: list[str]) -> str:
    """Returns the address from which this machine reaches the registry, or else other machines."""
    if address := _towards_registry(members) or _source_address([BEHIND_DEFAULT_ROUTE]):
        return address
    log.warning("the address of this machine is unknown, because there is no route to the registry: set `host`")
    return LOOPBACK


def detect_change(members: list[str], host: str, port: int) -> Optional[str]:
    """Returns the address that replaces `host`, if the route to the registry has changed since its detection."""
    address = _towards_registry(members)
    if address is None or address == host:
        return None

    # The program may have bound its port to the address that it has read from `host`.
    listeners = [listener for listener in tcp_listeners() if listener.port == port]

    def is_served(text: str) -> bool:
        return any(listener.accepts(ip_address(text)) for listener in listeners)

    return None if is_served(host) and not is_served(address) else address


def _towards_registry(members: list[str]) -> Optional[str]:
    address = _source_address(members)
    # The only member may be a gateway on this machine.
    return (_source_address([BEHIND_DEFAULT_ROUTE]) or LOOPBACK) if address == LOOPBACK else address


def _source_address(urls: Iterable[str]) -> Optional[str]:
    """Returns None if no URL has a route, and loopback only if all routes lead there."""
    fallback = None
    for url in map(urlsplit, urls):
        with contextlib.suppress(OSError, ValueError):
            for family, _, _, _, target in socket.getaddrinfo(url.hostname, url.port or 80, type=socket.SOCK_DGRAM):
                with socket.socket(family, socket.SOCK_DGRAM) as probe:
                    # Selects a route, and sends nothing.
                    probe.connect(target)
                    address = str(probe.getsockname()[0])
                if address != "::1" and not address.startswith("127."):
                    return address
                fallback = LOOPBACK
    return fallback
