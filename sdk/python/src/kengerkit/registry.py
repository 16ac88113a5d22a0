"""Registration of a service."""

import atexit
import contextlib
import logging
import os
from collections.abc import Mapping
from typing import Any, Callable, Optional

import requests

from ._process import handover, signals, uwsgi
from ._process.children import Caller, find_caller
from ._registration.address import detect, detect_change
from ._registration.hooks import HookCaller, Place, caller
from ._registration.keepalive import KeepAlive
from ._registration.node import Node
from ._registration.processes import Processes
from ._system import settings
from ._system.listeners import listens_here
from .client import KengerClient
from .exceptions import KengerKitError, NotFoundError, TrustError

log = logging.getLogger("kengerkit")

#: Together with a deregistration, this is shorter than the 10 seconds after which `docker stop` kills a container.
DRAIN_TIMEOUT = 5.0
HEARTBEAT_INTERVAL = 10


class _UnsetPath(str):
    """Reads as in 0.2.1, but is not sent, so that the namespace's health path applies."""


class ServiceRegistry:
    """Keeps a service registered while it runs.

    An argument takes precedence over its environment variable, and this one over the default:

    | argument             | variable                             | default                  |
    |----------------------|--------------------------------------|--------------------------|
    | `namespace`          | `KENGER_REGISTRY_NAMESPACE`          | required                 |
    | `port`               | `KENGER_REGISTRY_PORT`               | required                 |
    | `host`               | `KENGER_REGISTRY_HOST`               | address of this machine  |
    | `weight`             | `KENGER_REGISTRY_WEIGHT`             | 100                      |
    | `health_path`        | `KENGER_REGISTRY_HEALTH_PATH`        | that of the namespace    |
    | `heartbeat_interval` | `KENGER_REGISTRY_HEARTBEAT_INTERVAL` | 10 seconds               |
    | `version`            | `KENGER_REGISTRY_VERSION`            | none                     |
    | `metadata`           | `KENGER_REGISTRY_METADATA`           | none; `key=value,…`      |
    | `zone`               | `KENGER_REGISTRY_ZONE`               | none                     |
    | `drain_timeout`      | `KENGER_REGISTRY_DRAIN_TIMEOUT`      | 5 seconds                |

    A detected `host` follows the route to the registry until the first registration succeeds.

    With `auto_deregister=False`, the end of the process and `stop` only end the heartbeats.

    Subclasses can override `register`, `heartbeat` and `deregister`, which the background thread calls, and `stop`.
    """

    def __init__(
        self,
        client: KengerClient,
        namespace: Optional[str] = None,
        port: Optional[int] = None,
        host: Optional[str] = None,
        weight: Optional[int] = None,
        health_path: Optional[str] = None,
        heartbeat_interval: Optional[float] = None,
        auto_deregister: bool = True,
        *,
        version: Optional[str] = None,
        metadata: Optional[Mapping[str, str]] = None,
        zone: Optional[str] = None,
        drain_timeout: Optional[float] = None,
    ) -> None:
        self._client = client
        self.namespace = namespace or _setting("NAMESPACE")
        if not self.namespace:
            raise ValueError("name the namespace: the argument `namespace`, or KENGER_REGISTRY_NAMESPACE")
        self.port = port or int(_setting("PORT") or 0)
        if not self.port:
            raise ValueError("name the port of the service: the argument `port`, or KENGER_REGISTRY_PORT")
        host = host or _setting("HOST")
        self.host = host or self._get_local_ip()
        has_own_detection = getattr(self._get_local_ip, "__func__", None) is not _DETECTION
        #: The value of `host` while it may still change: a VPN may come up after the service.
        self._provisional_host = None if host or has_own_detection else self.host
        self.weight = int(_setting("WEIGHT") or 100) if weight is None else weight
        self.health_path = health_path or _setting("HEALTH_PATH") or _UnsetPath("/api/status")
        self.heartbeat_interval = heartbeat_interval or settings.seconds(
            "KENGER_REGISTRY_HEARTBEAT_INTERVAL", HEARTBEAT_INTERVAL
        )
        self.auto_deregister = auto_deregister
        self.metadata = dict(settings.pairs("KENGER_REGISTRY_METADATA") if metadata is None else metadata)
        version = version or _setting("VERSION")
        if version:
            self.metadata["version"] = version
        self.zone = zone or _setting("ZONE")
        if drain_timeout is None:
            drain_timeout = settings.seconds("KENGER_REGISTRY_DRAIN_TIMEOUT", DRAIN_TIMEOUT)
        self.drain_timeout = drain_timeout

        self._node = Node(client._http, self._describe)
        self._keepalive: Optional[KeepAlive] = None
        self._pid = os.getpid()
        self._is_exiting = False
        self._is_left_to_parent = False

    @classmethod
    def from_env(cls, client: KengerClient, **overrides: Any) -> "ServiceRegistry":
        """Takes everything from the environment, except `overrides`."""
        return cls(client=client, **overrides)

    def start(self) -> None:
        """Registers the service and begins to send heartbeats, in the background.

        If the registry does not answer, the service starts all the same and is registered later. Raises RuntimeError if
        the registry refuses it, for example because of a wrong token, or if it does not match the pin or CA file.

        Call it in the main thread: only there, SIGTERM and SIGINT can wait until gateways send no more requests.

        If another service listens on the port, the registration waits until this process listens. `register` does not.

        Does nothing in a child process that merely imports the application, such as the worker of a pool.
        """
        self._is_left_to_parent = self._keepalive is None and self._is_helper()
        was_withdrawn, self._node.is_withdrawn = self._node.is_withdrawn, False
        if self.is_running:
            if was_withdrawn and not self._is_left_to_parent:
                self.register()
            return

        handover.continue_in_workers(self._resume)
        self._start(KeepAlive.register_for_workers if handover.forbids_threads() else KeepAlive.begin)

    def _is_helper(self) -> bool:
        """Returns whether this is a child process that leaves the registration to its parent."""
        called_by = find_caller()
        if called_by is Caller.STARTUP_IMPORT:
            # The parent is not known yet. The worker of a server has already inherited its socket.
            return bool(self._process_table().others()) and not listens_here(int(self.port))
        if called_by is Caller.POOL_TASK:
            return bool(self._process_table().others())
        if called_by is Caller.TARGET_IMPORT:
            return self._process_table().has_parent()
        return called_by is Caller.POOL_IMPORT

    def _process_table(self) -> Processes:
        # The same address can be registered in several clusters.
        return Processes(f"{self.namespace}/{self.host}:{self.port} {self._client._http.members}")

    def _place(self) -> Place:
        return Place(self.host, f"{self.namespace}/{self.host}:{self.port}", self._process_table())

    def _resume(self) -> None:
        """Starts in a new worker. If its master sends the heartbeats, the worker only holds its signals."""
        is_mule = uwsgi.module() and not uwsgi.is_worker()
        if self._keepalive is not None and self._keepalive.admits_worker() and not is_mule:
            self._start(KeepAlive.start)

    def _start(self, begin: Callable[[KeepAlive], None]) -> None:
        keepalive = KeepAlive(self, self._node, self.heartbeat_interval, self.drain_timeout, self.auto_deregister)
        address = keepalive.address
        # A signal would wait for ever for a thread that does not run.
        has_thread = uwsgi.check_options(registers=True) and not handover.forbids_threads()
        if self.auto_deregister and has_thread and not signals.hold_for(keepalive):
            log.info("SIGTERM does not wait for %s: it was not started in the main thread", address)
        try:
            begin(keepalive)
        except Exception as error:
            signals.restore()
            what = "cannot register" if isinstance(error, TrustError) else "the registry refuses"
            raise RuntimeError(f"{what} {address}: {error}") from error
        self._keepalive, self._pid = keepalive, os.getpid()
        if self.auto_deregister:
            atexit.register(self._exit)

    def stop(self) -> None:
        """Waits until gateways send no more requests, at most `drain_timeout`, and deregisters the service."""
        self._is_left_to_parent = False
        keepalive, self._keepalive = self._keepalive, None
        if keepalive is not None and self._pid == os.getpid():
            keepalive.stop(self._is_exiting)
            atexit.unregister(self._exit)
            signals.restore()

    def register(self) -> bool:
        """Registers the service once, and returns whether that succeeded."""
        self._node.is_withdrawn = False
        if not self._calling_keepalive():
            self._node.is_requested = True
            self._detect_host_again()
        return self._succeeds("registered", self._register)

    def deregister(self) -> bool:
        """Deregisters the service at once, and returns whether that succeeded.

        Heartbeats pause until `register` or `start` is called.
        """
        # The background thread may have sent a registration whose response was lost.
        may_be_registered = self.is_registered or (self._calling_keepalive() and not self._node.is_withdrawn)
        self._node.is_withdrawn = True
        return not may_be_registered or self._succeeds("deregistered", self._node.deregister)

    def heartbeat(self) -> bool:
        """Sends one heartbeat, or registers an unknown service. Returns whether that succeeded."""
        if self._node.is_withdrawn and self._calling_keepalive():
            return False

        def send() -> None:
            try:
                self._node.heartbeat()
            except NotFoundError:
                if self._calling_keepalive() or not self.register():
                    raise

        return self._succeeds("confirmed", send)

    @property
    def is_running(self) -> bool:
        """True while this process sends heartbeats, or its parent or its workers do that for it."""
        if self._is_left_to_parent:
            return True
        is_parent = self._pid != os.getpid() and self._pid == os.getppid()
        return self._keepalive is not None and (is_parent or self._keepalive.is_alive() or handover.forbids_threads())

    @property
    def is_registered(self) -> bool:
        return self._node.is_registered

    def __repr__(self) -> str:
        return (
            f"ServiceRegistry(namespace={self.namespace!r}, host={self.host!r}, port={self.port}, "
            f"weight={self.weight}, running={self.is_running})"
        )

    def _exit(self) -> None:
        self._is_exiting = True
        if self._pid == os.getpid():
            self.stop()

    # Subclasses written for 0.2.1 use `_registered` and `_get_local_ip`.

    @property
    def _registered(self) -> bool:
        return self._node.is_registered

    @_registered.setter
    def _registered(self, value: bool) -> None:
        self._node.is_registered = value

    def _get_local_ip(self) -> str:
        return detect(self._client._http.members)

    def _register(self) -> None:
        """The route can change while the request goes from member to member, so the address is checked afterwards."""
        try:
            self._node.register()
        except KengerKitError:
            if not self._detect_host_again():
                raise
            self._node.register()

        if host := self._changed_host():
            # Otherwise, the node expires.
            with contextlib.suppress(KengerKitError, requests.RequestException):
                self._node.deregister()
            self._move_to(host)
            self._node.register()
        self._provisional_host = None

    def _detect_host_again(self) -> bool:
        """Returns whether `host` has changed."""
        if host := self._changed_host():
            self._move_to(host)
        return bool(host)

    def _changed_host(self) -> Optional[str]:
        # By identity, because the program may have assigned the same address.
        if self.host is not self._provisional_host:
            return None
        return detect_change(self._client._http.members, self.host, int(self.port))

    def _move_to(self, host: str) -> None:
        log.info("the service now reaches the registry from %s instead of %s", host, self.host)
        self.host = self._provisional_host = host

    def _calling_keepalive(self) -> Optional[HookCaller]:
        """Returns the background thread if it is the caller. It logs and retries failures itself."""
        keepalive = caller.get()
        return keepalive if keepalive and keepalive.hooks is self else None

    def _succeeds(self, done: str, call: Callable[[], object]) -> bool:
        try:
            call()
        except Exception as error:
            if keepalive := self._calling_keepalive():
                keepalive.error = error
            else:
                log.warning("%s/%s:%s was not %s: %s", self.namespace, self.host, self.port, done, error)
            return False
        return True

    def _describe(self) -> dict[str, Any]:
        body: dict[str, Any] = {
            "ns": self.namespace,
            "host": self.host,
            "port": self.port,
            "weight": self.weight,
        }
        if not isinstance(self.health_path, _UnsetPath):
            body["health_path"] = self.health_path
        if self.metadata:
            body["metadata"] = self.metadata
        if self.zone:
            body["zone"] = self.zone
        return body


#: To tell whether a program has replaced it.
_DETECTION = ServiceRegistry._get_local_ip


def _setting(name: str) -> Optional[str]:
    return settings.variable(f"KENGER_REGISTRY_{name}")
