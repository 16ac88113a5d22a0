"""Registers a node, sends its heartbeats and ends its registration, in a thread of its own.

One thread sends all these requests in order, so that no heartbeat or registration arrives after the deregistration.
"""

import logging
import math
import os
import queue
import random
import time
from contextvars import Context, ContextVar
from typing import Callable, NamedTuple, Optional, Protocol

import requests

from . import _signals
from ._forks import new_thread
from ._node import DEREGISTER_TIMEOUT, LAST_CHANCE, Node, is_temporary
from ._ownership import Ownership
from ._port_guard import LOOK_INTERVAL, PortGuard
from ._processes import Processes, State
from ._servers import is_gunicorn_worker, is_worker
from .exceptions import AuthenticationError, KengerKitError, NotFoundError

log = logging.getLogger("kengerkit")

#: The minimum of heartbeats within the time to live that the registry answers.
HEARTBEATS_PER_TTL = 3
#: Heartbeats come up to this share of the interval earlier, so that services that start together spread out.
JITTER = 0.1
#: The shortest time in seconds between heartbeats, and after the first failure. It doubles with each failure in a row.
WAIT_MIN = 0.2
DOUBLINGS_MAX = 10
#: Seconds after which a failure that lasts is logged again.
REMINDER_INTERVAL = 300.0
#: Seconds between two looks whether the process that sends the heartbeats has ended.
STANDBY_INTERVAL = 1.0
#: Seconds that the start of a service waits for the registry.
START_TIMEOUT = 5.0
#: Seconds that an old worker of gunicorn continues to serve while the new workers start.
REPLACEMENT_TIMEOUT = 20.0
#: If a server stops, its workers get the signal within this time in seconds. Otherwise, only one of them stops.
STOP_WINDOW = 1.0
#: Seconds between two looks at the other workers meanwhile.
STOP_INTERVAL = 0.1
#: Seconds after the time to drain, after which the program gets its signal in any case. Both count from the signal.
END_MARGIN = 2.0
#: A drain that starts late still leaves this many of those seconds to the deregistration.
DEREGISTER_RESERVE = 1.0
#: An exiting master does not try the deregistration that a worker has given up this many seconds ago.
WORKER_GAVE_UP_WITHIN = 10.0
#: For this many seconds after a process has changed its detected address, those on standby detect theirs again.
MOVE_FOLLOWED_WITHIN = 10.0

#: The caller of the current hook. A master calls hooks in its main thread.
caller: ContextVar[Optional["KeepAlive"]] = ContextVar("kengerkit", default=None)


class Place(NamedTuple):
    host: str
    #: Names the node in logs and markers.
    address: str
    processes: Processes


class Hooks(Protocol):
    """The methods of `ServiceRegistry`. Subclasses override the public ones, whose errors go to `hook_error`."""

    def register(self) -> bool: ...

    def heartbeat(self) -> bool: ...

    def deregister(self) -> bool: ...

    def _place(self) -> Place: ...

    def _detect_host_again(self) -> bool: ...


class KeepAlive:
    """Keeps `node` registered from `begin` to `stop`. Times are in seconds."""

    def __init__(self, hooks: Hooks, node: Node, interval: float, drain_timeout: float, deregisters: bool) -> None:
        # A subclass that is older than gevent's monkey patch could not be joined.
        self._thread = new_thread("kengerkit", self._run)
        # Started in advance, because a signal handler cannot start it, and the other thread may be in a request then.
        self._watchdog = new_thread("kengerkit-watchdog", self._limit_end)
        self._context = Context()
        self._context.run(caller.set, self)
        self.hooks = hooks
        self.hook_error: Optional[Exception] = None
        self._node = node
        self._begin_at(hooks._place())
        self._interval = interval
        #: The wait between heartbeats, and the longest wait after errors.
        self._wait_max = max(interval, WAIT_MIN)
        self._drain_timeout = drain_timeout
        self._deregisters = deregisters
        self._is_ending = False
        self._failures = 0
        self._last_error: Optional[Exception] = None
        self._logged_causes: set[object] = set()
        self._remind_at = 0.0
        self._is_abandoned = False
        self._stop_requested_at = math.inf
        #: Seconds from then until the program may end.
        self._end_timeout = drain_timeout + END_MARGIN
        # Signal handlers may put into a SimpleQueue. Setting an Event there could wait for the interrupted code.
        self._stops: queue.SimpleQueue[bool] = queue.SimpleQueue()
        #: Tells the watchdog of each request to stop with False, and of the end with True.
        self._has_ended: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._first_result: queue.SimpleQueue[Optional[Exception]] = queue.SimpleQueue()

    def _begin_at(self, place: Place) -> None:
        self._host, self.address, self._processes = place
        self._ownership = Ownership(self._node, self.address)
        self._guard = PortGuard(self._node, self._ownership, self.address)
        self._may_be_bystander = not (self._node.is_registered or is_gunicorn_worker())
        self._is_first = False
        #: Whether the registry is known to accept the registration that waits for its port.
        self._is_checked = False

    def _follow_host(self) -> None:
        """If the host has changed, joins the processes that serve the new address."""
        if self._processes.has_moved(within=MOVE_FOLLOWED_WITHIN):
            self.hooks._detect_host_again()
        if self._node.address()["host"] == self._host:
            return

        self._ownership.close()
        self._processes.move()
        self._begin_at(self.hooks._place())
        self._guard.look()
        if self._is_ending:
            self._processes.is_first()
            self._processes.change(State.ENDS)

    def start(self) -> None:
        self._watchdog.start()
        self._thread.start()

    def is_alive(self) -> bool:
        return self._thread.is_alive()

    def begin(self) -> None:
        """Starts the thread and waits for the first result. Raises the error if the registry refuses the node.

        If the registry does not answer, the thread continues to try.
        """
        self.start()
        try:
            error = self._first_result.get(timeout=START_TIMEOUT)
        except queue.Empty:
            return
        if error is not None and not is_temporary(error):
            self._deregisters = False
            self.stop(exits=False)
            raise error

    def register_for_workers(self) -> None:
        """As `begin`, but makes one attempt without the thread, unless the service is already running."""
        try:
            if not self._processes.others():
                self._guard.look()
                if self._awaits_port():
                    return
                self._call(self.hooks.register)
            self._node.is_registered = True
        except Exception as error:
            if not is_temporary(error):
                raise

    def admits_worker(self) -> bool:
        """Called in a fork. A worker that cannot see its master's thread in the table would compete with it."""
        # A master that waits for its port has not joined yet. Its workers may then join before it.
        return self._thread.ident is None or self._guard.objects or self._processes.has_joined()

    def stop(self, exits: bool) -> None:
        """Ends the registration and waits for that. `exits` says that this process does not serve any more."""
        self.request_stop(exits)
        if self._thread.ident is None:
            self._finish_without_thread(exits)
        # A hook may stop the registration from this thread.
        elif not self._is_abandoned and caller.get() is not self:
            self._thread.join(LAST_CHANCE)
            if not self._node.is_hopeless():
                deadline = self._stop_requested_at + max(self._end_timeout, DEREGISTER_TIMEOUT)
                self._thread.join(max(deadline - time.monotonic(), 0))
            self._give_up()

    def request_stop(self, exits: bool = False) -> None:
        self._stop_requested_at = min(self._stop_requested_at, time.monotonic())
        self._stops.put(exits)
        self._has_ended.put(False)

    def abandon(self) -> None:
        self._is_abandoned = True

    def _run(self) -> None:
        pid = os.getpid()
        exits = None
        self._guard.look()
        next_step = self._step() + time.monotonic()
        self._first_result.put(self._last_error)
        while exits is None:
            wait = max(next_step - time.monotonic(), 0)
            try:
                exits = self._stops.get(timeout=min(wait, LOOK_INTERVAL) if self._guard.is_watching else wait)
            except queue.Empty:
                # A greenlet survives a fork.
                if os.getpid() != pid:
                    return
                if self._guard.look() or time.monotonic() >= next_step:
                    next_step = self._step() + time.monotonic()
        self._is_ending = True
        if self._deregisters:
            # The program may be failing because its port is taken.
            self._guard.warn()
        self._finish(exits)

    def _limit_end(self) -> None:
        """If the members hang, the program still gets its signal before `docker stop` kills it."""
        pid = os.getpid()
        try:
            has_ended = self._has_ended.get()
            while not has_ended:
                has_ended = self._has_ended.get(timeout=max(self._time_to_end(), 0))
        except queue.Empty:
            # A greenlet survives a fork.
            if os.getpid() == pid:
                self._give_up()

    def _time_to_end(self) -> float:
        return self._stop_requested_at + self._end_timeout - time.monotonic()

    def _finish_without_thread(self, exits: bool) -> None:
        if exits and self._processes.was_given_up(within=WORKER_GAVE_UP_WITHIN):
            self._deregisters = False
        if self._node.is_hopeless():
            self._end_timeout = LAST_CHANCE
        self._node.deadline = self._stop_requested_at + self._end_timeout
        self._finish(exits)
        self._node.deadline = math.inf

    def _finish(self, exits: bool) -> None:
        try:
            self._end(exits)
        except Exception as error:
            log.warning("%s was not deregistered: %s", self.address, error)
            if is_temporary(error):
                self._node.give_up(self._stop_requested_at)
                self._processes.give_up()
        finally:
            self._has_ended.put(True)
            self._ownership.close()
            self._processes.change(State.LEFT)
            _signals.release(self)

    def _give_up(self) -> None:
        """Lets the program end, although the thread may still be at work."""
        if self._thread.is_alive():
            if not self._is_abandoned:
                log.warning("%s is not deregistered yet, because the registry does not respond", self.address)
            self.abandon()
            self._node.give_up(self._stop_requested_at)
            self._processes.give_up()
        _signals.release(self)

    def _step(self, may_move: bool = True) -> float:
        """Registers the node or sends a heartbeat, if this process has to. Returns the wait before the next step."""
        try:
            if self._node.is_withdrawn:
                # Sends nothing, but an override may decide to register again.
                self._context.run(self.hooks.heartbeat)
                return self._wait_max
            self._follow_host()
            if self._awaits_port():
                return self._wait_max
            was_first, self._is_first = self._is_first, not self._is_bystander() and self._processes.is_first()
            if not self._is_first:
                self._node.is_registered = True
                return STANDBY_INTERVAL

            self._ownership.announce()
            # The process that sent the heartbeats before may have been of another version of the service.
            if not (was_first and self._node.is_registered):
                if may_move and self.hooks._detect_host_again():
                    self._node.is_registered = False
                    return self._step(may_move=False)
                self._call(self.hooks.register)
                self._node.is_registered = True
                self._follow_host()
                log.info("%s is registered", self.address)
                # Only the answer to a heartbeat has the time to live.
                return WAIT_MIN
            self._call(self.hooks.heartbeat)
        except Exception as error:
            return self._wait_after(error)
        if self._failures:
            # A warning, so that every log that shows an outage also shows its end.
            log.warning("the registry confirms %s again", self.address)
        self._failures = 0
        self._remind_at = 0
        if ttl := self._node.ttl:
            self._wait_max = max(min(self._interval, ttl / HEARTBEATS_PER_TTL), WAIT_MIN)
        return self._wait_max * random.uniform(1 - JITTER, 1)

    def _awaits_port(self) -> bool:
        """Returns whether the port may be another service's. Even a heartbeat would then send requests there."""
        self._guard.ask_registry()
        if not self._guard.objects:
            return False

        if self._is_first:
            # The port was free when this process registered it, but the other service has loaded faster.
            self._guard.warn()
            self._node.deregister()
            self._ownership.close()
            self._processes.change(State.LEFT)
        elif not self._is_checked:
            # `start` must raise for a wrong token, however long the registration waits.
            self._node.check_registration()
        self._is_checked = True
        self._is_first = self._node.is_registered = False
        return True

    def _is_bystander(self) -> bool:
        if self._ownership.is_bystander:
            self._ownership.check_owner()
        elif self._may_yield() and self._ownership.yield_to_listener(self._processes.other_pids()):
            self._processes.change(State.LEFT)
        elif self._may_be_bystander and not (is_worker() or self._processes.others()):
            self._ownership.look_for_owner()
        self._may_be_bystander = False
        return self._ownership.is_bystander

    def _may_yield(self) -> bool:
        """Reading the machine's sockets is expensive, so processes on standby do it only once."""
        # A server that is shutting down may have closed its port.
        return (self._may_be_bystander or self._is_first) and not (self._is_ending or is_gunicorn_worker())

    def _call(self, hook: Callable[[], Optional[bool]]) -> None:
        """Raises the reason if the hook fails. An override that returns nothing fails only if its request did."""
        self.hook_error = None
        succeeded = self._context.run(hook)
        if succeeded is False or (self.hook_error and not succeeded):
            raise self.hook_error or KengerKitError("an overridden method of ServiceRegistry returned False")

    def _wait_after(self, error: Exception) -> float:
        self._failures += 1
        self._last_error = error
        if self._failures == 1 and isinstance(error, NotFoundError):
            log.warning("the registry does not know %s any more, registering it again", self.address)
            return 0
        if time.monotonic() >= self._remind_at:
            self._logged_causes.clear()
            self._remind_at = time.monotonic() + REMINDER_INTERVAL
        if _cause(error) not in self._logged_causes:
            self._logged_causes.add(_cause(error))
            log.warning("the registry did not confirm %s, trying again: %s", self.address, error)
        wait = WAIT_MIN * 2 ** min(self._failures, DOUBLINGS_MAX)
        return min(wait, self._wait_max) * random.uniform(0.5, 1)

    def _end(self, exits: bool) -> None:
        """Ends the registration, unless another process serves the address."""
        # A process that could not look for an owner yet has sent no registration.
        if not self._deregisters or (self._may_be_bystander and not self._node.is_registered):
            return
        if self._guard.objects and not self._is_first:
            return
        if self._ownership.is_bystander and self._ownership.has_other_owner():
            self._node.is_registered = False
            return

        self._processes.change(State.ENDS)
        if self._processes.others() if exits else not self._is_last():
            return
        if self._ownership.has_other_owner():
            log.info("%s stays registered, because another process serves it", self.address)
            return
        if exits and is_worker():
            # The server starts another worker, whose registration ends the mark. If it does not, the node expires.
            self._node.drain(0)
            return
        drain_timeout = max(min(self._drain_timeout, self._time_to_end() - DEREGISTER_RESERVE), 0)
        deadline = time.monotonic() + drain_timeout
        must_wait = self._node.is_registered and not self._node.drain(drain_timeout)
        if State.SERVES in self._processes.others():
            return
        try:
            self._call(self.hooks.deregister)
            self._node.is_registered = False
            log.info("%s is deregistered", self.address)
        except requests.RequestException:
            # Gateways will continue to send requests, so a wait would not help.
            must_wait = False
            raise
        finally:
            # Requests may be under way, even if the registry has removed the token.
            if must_wait:
                time.sleep(max(deadline - time.monotonic(), 0))

    def _is_last(self) -> bool:
        """Waits until it is clear whether the whole service ends, and whether this process has to end the registration.

        If a server stops, all its workers serve until the first one of them has ended the registration.
        """
        started = next_step = time.monotonic()
        while True:
            self._follow_host()
            now = time.monotonic()
            others = self._processes.others()
            if State.SERVES in others:
                if now - started >= STOP_WINDOW:
                    return False
            elif self._processes.is_being_replaced() and now - started < REPLACEMENT_TIMEOUT:
                pass
            elif self._processes.is_first():
                return True
            elif not others or now - started >= self._drain_timeout + DEREGISTER_TIMEOUT:
                # The parent has ended the registration, or another worker hangs.
                return False
            if self._is_first and now >= next_step:
                next_step = now + self._step()
            time.sleep(STOP_INTERVAL)


def _cause(error: Exception) -> object:
    """Classifies an error. Most messages vary with each attempt, but only they tell why a token is rejected."""
    if is_temporary(error):
        # The members of one outage fail in different ways.
        return None
    if isinstance(error, AuthenticationError):
        return error.message
    return (error.code, error.error) if isinstance(error, KengerKitError) else type(error)
