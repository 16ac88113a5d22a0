"""Keeps a service from registering a port that belongs to another service.

A service calls `start()` before it listens. If its port is taken, it fails only after it has loaded, and until then
gateways would send its requests to the port's owner. But an application behind nginx, or a script that registers
another program, does not listen on its port either. So the guard only delays a registration, and only if another
namespace may own the port.
"""

import contextlib
import logging
import os
import time
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Optional

from .._system.listeners import Address, Listener, holds, local_addresses, tcp_listeners, unix_listeners
from .node import Node
from .ownership import Ownership
from .processes import process_tree

log = logging.getLogger("kengerkit")

#: Seconds between two looks at the port.
LOOK_INTERVAL = 0.2
#: A process that has not listened for this many seconds, and is not busy loading, is taken for a script.
IDLE_TIMEOUT = 10.0
#: A process is busy while it uses or waits for this many seconds of CPU time within `IDLE_TIMEOUT`.
BUSY_CPU_TIME = 1.0
#: The longest delay in seconds.
DELAY_MAX = 300.0
#: Seconds of waiting after which the reason is a warning. An application behind nginx usually listens sooner.
WARN_AFTER = 10.0

#: The namespaces that this process registers in, by port. They do not compete with each other.
_own_namespaces: dict[str, set[str]] = {}


class PortGuard:
    """Watches the port of `node`, until it is clear whether this process serves it. `address` names it in logs."""

    def __init__(self, node: Node, ownership: Ownership, address: str) -> None:
        self._node = node
        self._ownership = ownership
        self._address = address
        #: Whether `look` must still be called.
        self.is_watching = not node.is_registered
        #: Whether the node must not be registered now.
        self.objects = False
        #: The reason of the objection, until it has been logged as a warning.
        self._pending_warning: Optional[str] = None
        #: The sockets of other programs that get the node's connections.
        self._others: list[Listener] = []
        self._has_asked = False
        self._is_taken_by_service = False
        self._local_addresses: Optional[set[Address]] = None
        self._started = self._busy_at = self._looked_at = time.monotonic()
        self._cpu_time_at_look = time.process_time()
        self._cpu_time_used = 0.0
        self._own_namespaces = _own_namespaces.setdefault(str(node.address()["port"]), set())
        self._own_namespaces.add(node.address()["ns"])

    def look(self) -> bool:
        """Reads the machine's sockets. Returns whether `objects` has changed."""
        if not self.is_watching:
            return False

        objected = self.objects
        self._note_progress()
        if time.monotonic() - self._started >= WARN_AFTER:
            self.warn()
        if self._node.is_requested or self._is_decided():
            self.is_watching = self.objects = False
        # The looks themselves are no sign of loading.
        self._cpu_time_at_look = time.process_time()
        return self.objects != objected

    def ask_registry(self) -> None:
        """Objects if another namespace has registered the port. Must succeed once before the first registration."""
        if self.is_watching and self._others and not (self.objects or self._has_asked):
            nodes = self._node.list_on_port()
            rivals = sorted({node["ns"] for node in nodes if self._is_at_other_listener(node)} - self._own_namespaces)
            if rivals:
                self._object(f"another program listens on its port, which the namespace {rivals[0]} has registered")
            elif self._node.has_limited_token():
                self._object("another program listens on its port, and this token cannot see whose it is")
        self._has_asked = True

    def warn(self) -> None:
        """Logs once why the registration waits, if it does."""
        if self.objects and self._pending_warning:
            log.warning(
                "%s is not registered yet: %s. Give this service a free port; "
                "or, if that program is meant to get its requests, call register() before start()",
                self._address,
                self._pending_warning,
            )
            self._pending_warning = None

    def _is_decided(self) -> bool:
        listeners = list(tcp_listeners())
        self._others = [listener for listener in listeners if self._gets_connections(listener)]
        sockets = {listener.name for listener in self._others}
        if self._holds(sockets) or (sockets and self._ownership.is_announced_by_another()):
            return True

        if sockets and not self._is_taken_by_service and (pid := self._ownership.find_other_service(sockets)):
            self._is_taken_by_service = True
            self._object(f"its port belongs to process {pid}, which has registered it for another service")

        now = time.monotonic()
        if now - self._started >= DELAY_MAX:
            return True

        is_idle = now - self._busy_at >= IDLE_TIMEOUT
        listens_elsewhere = self._holds({listener.name for listener in listeners}) or (
            bool(sockets) and self._holds(unix_listeners())
        )
        # A service that registers itself is rarely a proxy, so the other socket may be only that of the metrics.
        return (listens_elsewhere and is_idle) if self._is_taken_by_service else (listens_elsewhere or is_idle)

    def _object(self, reason: str) -> None:
        self.objects = True
        self._pending_warning = reason
        log.info("%s is registered once this process listens: %s", self._address, reason)

    def _note_progress(self) -> None:
        # On a busy machine, a process that is loading gets little CPU time, but keeps waiting for it.
        waited = time.monotonic() - self._looked_at if _is_main_thread_runnable() else 0
        self._looked_at = time.monotonic()
        self._cpu_time_used += max(waited, time.process_time() - self._cpu_time_at_look)
        if self._cpu_time_used >= BUSY_CPU_TIME:
            self._cpu_time_used = 0
            self._busy_at = time.monotonic()

    def _gets_connections(self, listener: Listener) -> bool:
        """A port that is mapped from another machine's address is unrelated to the same port here."""
        address = self._node.address()
        if str(listener.port) != str(address["port"]):
            return False

        if self._local_addresses is None:
            self._local_addresses = local_addresses(str(address["host"]))
        return any(map(listener.accepts, self._local_addresses))

    def _is_at_other_listener(self, node: dict[str, Any]) -> bool:
        host = node["host"].strip("[]")
        if host == self._node.address()["host"].strip("[]").lower():
            return True

        # Thousands of nodes may have this port, so their names are not looked up.
        with contextlib.suppress(ValueError):
            address = ip_address("127.0.0.1" if host == "localhost" else host)
            return any(listener.accepts(address) for listener in self._others) and bool(local_addresses(str(address)))
        return False

    @staticmethod
    def _holds(sockets: set[str]) -> bool:
        """Returns whether this process, or a program that it has started, has one of the sockets."""
        return bool(sockets) and any(holds(str(pid), sockets) for pid in process_tree())


def _is_main_thread_runnable() -> bool:
    """Returns whether it runs or waits for a CPU. False if the caller is that thread, as under gevent."""
    with contextlib.suppress(OSError):
        is_caller = Path("/proc/thread-self").resolve().name == str(os.getpid())
        return not is_caller and Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[0] == b"R"
    return False
