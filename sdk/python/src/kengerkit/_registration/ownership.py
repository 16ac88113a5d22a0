"""Keeps a process that merely imports the application from changing the registration of the running service.

`flask routes`, a migration or a task worker calls `start()` too. It may have another temporary directory, user or
machine than the service, so the two do not always meet in the table of `processes.py`.
"""

import contextlib
import hashlib
import logging
import os
import re
import socket
import time
import weakref
from pathlib import Path
from typing import Optional

from .._system.listeners import holds, is_served, listeners, listens_here
from ..exceptions import NotFoundError
from .node import Node

log = logging.getLogger("kengerkit")

#: Seconds in which the running service must accept a connection.
CONNECT_TIMEOUT = 1.0
#: The owner is gone after this share of the TTL without a heartbeat. It sends three per TTL.
SILENCE_MAX = 0.6
#: A bystander reads the node this often per TTL.
LOOKUPS_PER_TTL = 10

#: A marker in /proc/net/unix: the hash of a node's address, a process and the port.
MARKER = re.compile(r"@kengerkit/([0-9a-f]{32})/([0-9]+)/([0-9]+)")

_markers: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()


class Ownership:
    """Decides whether the registration of `node` belongs to an unrelated process."""

    def __init__(self, node: Node, address: str) -> None:
        self._node = node
        self._address = address
        #: Whether this process found the service running, and leaves the registration alone.
        self.is_bystander = False
        #: Whether the service was seen to listen on the port itself, and not through a proxy.
        self._service_listens = False
        self._ttl = 0.0
        self._next_lookup = 0.0
        self._last_heartbeat: Optional[str] = None
        self._last_heartbeat_seen = 0.0
        self._hash = hashlib.sha256(address.encode()).hexdigest()[:32]
        self._marker: Optional[socket.socket] = None

    def look_for_owner(self) -> None:
        """Makes this process a bystander if the node is online and another process serves it."""
        if self._listens_here() or not self._node.find_online() or not self._accepts_connections():
            return
        try:
            self._ttl = self._node.heartbeat() or 0
        except NotFoundError:
            return
        self._last_heartbeat_seen = time.monotonic()
        self.is_bystander = True
        log.info("%s is already served and registered by another process", self._address)

    def yield_to_listener(self, pids: list[int]) -> bool:
        """Makes this process a bystander if one of these processes listens on the port and it does not."""
        sockets = listeners(int(self._node.address()["port"])) if pids else set()
        if holds("self", sockets) or not any(holds(str(pid), sockets) for pid in pids):
            return False
        self.is_bystander = self._service_listens = True
        return True

    def check_owner(self) -> None:
        """Takes over if this process serves the port now, or if the port is served and nobody sends heartbeats."""
        if self._listens_here():
            self.is_bystander = False
        elif not self._service_listens and time.monotonic() >= self._next_lookup:
            self._next_lookup = time.monotonic() + self._ttl / LOOKUPS_PER_TTL
            self.is_bystander = self._has_heartbeats() or not self._accepts_connections()

    def announce(self) -> None:
        """Shows all users of this network namespace that this process sends the heartbeats. Only on Linux."""
        if self._marker is None and hasattr(socket, "AF_UNIX"):
            with contextlib.suppress(OSError):
                self._marker = socket.socket(socket.AF_UNIX)
                _markers.add(self._marker)
                # An abstract name needs no directory and disappears with the process.
                self._marker.bind(f"\0kengerkit/{self._hash}/{os.getpid()}/{self._node.address()['port']}")

    def close(self) -> None:
        if self._marker is not None:
            self._marker.close()
            self._marker = None

    def is_announced_by_another(self) -> bool:
        """Returns whether another process sends the heartbeats of this node."""
        return any(hashed == self._hash and int(pid) != os.getpid() for hashed, pid, _ in _read_markers())

    def find_other_service(self, sockets: set[str]) -> Optional[int]:
        """Returns a process that has one of these sockets, and sends the heartbeats of another node with this port."""
        own_port = str(self._node.address()["port"])
        for hashed, pid, port in _read_markers():
            if hashed != self._hash and port == own_port and holds(pid, sockets):
                return int(pid)
        return None

    def has_other_owner(self) -> bool:
        """Returns whether the registration must outlive this process. The service may have started after it."""
        if self.is_bystander:
            return not self._listens_here()
        return self.is_announced_by_another() and not self._listens_here() and self._accepts_connections()

    def _has_heartbeats(self) -> bool:
        node = self._node.find_online()
        if node is None:
            return False
        if node.get("last_heartbeat") != self._last_heartbeat:
            self._last_heartbeat = node.get("last_heartbeat")
            self._last_heartbeat_seen = time.monotonic()
        return time.monotonic() - self._last_heartbeat_seen < self._ttl * SILENCE_MAX

    def _accepts_connections(self) -> bool:
        address = self._node.address()
        return is_served(address["host"].strip("[]"), address["port"], CONNECT_TIMEOUT)

    def _listens_here(self) -> bool:
        return listens_here(int(self._node.address()["port"]))


def _read_markers() -> list[tuple[str, str, str]]:
    try:
        return MARKER.findall(Path("/proc/net/unix").read_text(errors="replace"))
    except OSError:
        return []


def _close_markers() -> None:
    """A child would keep announcing its parent after that has ended."""
    for marker in list(_markers):
        with contextlib.suppress(OSError):
            marker.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_markers)
