"""Registers a node and sends its heartbeats, if this is the process that has to. Starts no thread."""

import logging
import random

from .._process.servers import is_gunicorn_worker, is_worker
from .hooks import HookCaller, Hooks, Place
from .node import Node, is_temporary
from .ownership import Ownership
from .port_guard import PortGuard
from .processes import State
from .retries import WAIT_MIN, Retries

log = logging.getLogger("kengerkit")

#: The minimum number of heartbeats within the time to live that the registry reports.
HEARTBEATS_PER_TTL = 3
#: Heartbeats come up to this share of the interval earlier, so that services that start together spread out.
JITTER = 0.1
#: Seconds between two looks whether the process that sends the heartbeats has ended.
STANDBY_INTERVAL = 1.0
#: For this many seconds after a process has changed its detected address, those on standby detect theirs again.
MOVE_FOLLOWED_WITHIN = 10.0


class Heartbeats:
    def __init__(self, hooks: Hooks, node: Node, interval: float) -> None:
        self.hooks = hooks
        self.caller = HookCaller(hooks)
        self.node = node
        self.retries = Retries()
        self.is_ending = False
        self._interval = interval
        #: The wait between heartbeats, and the longest wait after errors.
        self._wait_max = max(interval, WAIT_MIN)
        self._begin_at(hooks._place())

    def _begin_at(self, place: Place) -> None:
        self._host, self.address, self.processes = place
        self.ownership = Ownership(self.node, self.address)
        self.guard = PortGuard(self.node, self.ownership, self.address)
        self.may_be_bystander = not (self.node.is_registered or is_gunicorn_worker())
        self.is_first = False
        #: Whether the registry is known to accept the registration that waits for its port.
        self._is_checked = False

    def follow_host(self) -> None:
        """If the host has changed, joins the processes that serve the new address."""
        if self.processes.has_moved(within=MOVE_FOLLOWED_WITHIN):
            self.hooks._detect_host_again()
        if self.node.address()["host"] == self._host:
            return

        self.ownership.close()
        self.processes.move()
        self._begin_at(self.hooks._place())
        self.guard.look()
        if self.is_ending:
            self.processes.is_first()
            self.processes.change(State.ENDS)

    def register_once(self) -> None:
        """Makes one attempt, unless the service is already running. Raises the error if the registry rejects it."""
        try:
            if not self.processes.others():
                self.guard.look()
                if self._awaits_port():
                    return
                self.caller.call(self.hooks.register)
            self.node.is_registered = True
        except Exception as error:
            if not is_temporary(error):
                raise

    def step(self, may_move: bool = True) -> float:
        """Registers the node or sends a heartbeat, if this process has to. Returns the wait before the next step."""
        try:
            if self.node.is_withdrawn:
                # Sends nothing, but an override may decide to register again.
                self.caller.run(self.hooks.heartbeat)
                return self._wait_max
            self.follow_host()
            if self._awaits_port():
                return self._wait_max
            was_first, self.is_first = self.is_first, not self._is_bystander() and self.processes.is_first()
            if not self.is_first:
                self.node.is_registered = True
                return STANDBY_INTERVAL

            self.ownership.announce()
            # The process that sent the heartbeats before may have been of another version of the service.
            if not (was_first and self.node.is_registered):
                if may_move and self.hooks._detect_host_again():
                    self.node.is_registered = False
                    return self.step(may_move=False)
                self.caller.call(self.hooks.register)
                self.node.is_registered = True
                self.follow_host()
                log.info("%s is registered", self.address)
                # Only the response to a heartbeat has the time to live.
                return WAIT_MIN
            self.caller.call(self.hooks.heartbeat)
        except Exception as error:
            return self.retries.fail(self.address, error, self._wait_max)

        self.retries.succeed(self.address)
        if ttl := self.node.ttl:
            self._wait_max = max(min(self._interval, ttl / HEARTBEATS_PER_TTL), WAIT_MIN)
        return self._wait_max * random.uniform(1 - JITTER, 1)

    def _awaits_port(self) -> bool:
        """Returns whether the port may be another service's. Even a heartbeat would then send requests there."""
        self.guard.ask_registry()
        if not self.guard.objects:
            return False

        if self.is_first:
            # The port was free when this process registered it, but the other service has loaded faster.
            self.guard.warn()
            self.node.deregister()
            self.ownership.close()
            self.processes.change(State.LEFT)
        elif not self._is_checked:
            # `start` must raise for a wrong token, however long the registration waits.
            self.node.check_registration()
        self._is_checked = True
        self.is_first = self.node.is_registered = False
        return True

    def _is_bystander(self) -> bool:
        if self.ownership.is_bystander:
            self.ownership.check_owner()
        elif self._may_yield() and self.ownership.yield_to_listener(self.processes.other_pids()):
            self.processes.change(State.LEFT)
        elif self.may_be_bystander and not (is_worker() or self.processes.others()):
            self.ownership.look_for_owner()
        self.may_be_bystander = False
        return self.ownership.is_bystander

    def _may_yield(self) -> bool:
        """Reading the machine's sockets is expensive, so processes on standby do it only once."""
        # A server that is shutting down may have closed its port.
        return (self.may_be_bystander or self.is_first) and not (self.is_ending or is_gunicorn_worker())
