"""The thread that keeps a node registered and ends its registration, and the limit on the time for that end.

One thread sends all these requests in order, so that no heartbeat or registration arrives after the deregistration.
"""

import logging
import math
import os
import queue
import time
from typing import Optional

from .._process import signals
from .._process.forks import new_thread
from .heartbeats import Heartbeats
from .hooks import Hooks, caller
from .node import DEREGISTER_TIMEOUT, LAST_CHANCE, Node, is_temporary
from .port_guard import LOOK_INTERVAL
from .processes import State
from .shutdown import end_registration

log = logging.getLogger("kengerkit")

#: Seconds that the start of a service waits for the registry.
START_TIMEOUT = 5.0
#: Seconds after the time to drain, after which the program gets its signal in any case. Both count from the signal.
END_MARGIN = 2.0
#: An exiting master does not try the deregistration that a worker has given up this many seconds ago.
WORKER_GAVE_UP_WITHIN = 10.0


class KeepAlive:
    """Keeps `node` registered from `begin` to `stop`. Times are in seconds."""

    def __init__(self, hooks: Hooks, node: Node, interval: float, drain_timeout: float, deregisters: bool) -> None:
        # A subclass that is older than gevent's monkey patch could not be joined.
        self._thread = new_thread("kengerkit", self._run)
        # Started in advance, because a signal handler cannot start it, and the other thread may be in a request then.
        self._watchdog = new_thread("kengerkit-watchdog", self._limit_end)
        self._node = node
        self._heartbeats = Heartbeats(hooks, node, interval)
        self._drain_timeout = drain_timeout
        self._deregisters = deregisters
        self._is_abandoned = False
        self._stop_requested_at = math.inf
        #: Seconds from then until the program may end.
        self._end_timeout = drain_timeout + END_MARGIN
        # Signal handlers may put into a SimpleQueue. Setting an Event there could wait for the interrupted code.
        self._stops: queue.SimpleQueue[bool] = queue.SimpleQueue()
        #: Tells the watchdog of each request to stop with False, and of the end with True.
        self._has_ended: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._first_result: queue.SimpleQueue[Optional[Exception]] = queue.SimpleQueue()

    @property
    def address(self) -> str:
        return self._heartbeats.address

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
        self._heartbeats.register_once()

    def admits_worker(self) -> bool:
        """Called in a fork. A worker that cannot see its master's thread in the table would compete with it."""
        # A master that waits for its port has not joined yet. Its workers may then join before it.
        heartbeats = self._heartbeats
        return self._thread.ident is None or heartbeats.guard.objects or heartbeats.processes.has_joined()

    def stop(self, exits: bool) -> None:
        """Ends the registration and waits for that. `exits` says that this process does not serve any more."""
        self.request_stop(exits)
        if self._thread.ident is None:
            self._finish_without_thread(exits)
        # A hook may stop the registration from this thread.
        elif not self._is_abandoned and caller.get() is not self._heartbeats.caller:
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
        heartbeats = self._heartbeats
        heartbeats.guard.look()
        next_step = heartbeats.step() + time.monotonic()
        self._first_result.put(heartbeats.retries.last_error)
        while exits is None:
            wait = max(next_step - time.monotonic(), 0)
            try:
                exits = self._stops.get(timeout=min(wait, LOOK_INTERVAL) if heartbeats.guard.is_watching else wait)
            except queue.Empty:
                # A greenlet survives a fork.
                if os.getpid() != pid:
                    return
                if heartbeats.guard.look() or time.monotonic() >= next_step:
                    next_step = heartbeats.step() + time.monotonic()
        heartbeats.is_ending = True
        if self._deregisters:
            # The program may be failing because its port is taken.
            heartbeats.guard.warn()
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
        if exits and self._heartbeats.processes.was_given_up(within=WORKER_GAVE_UP_WITHIN):
            self._deregisters = False
        if self._node.is_hopeless():
            self._end_timeout = LAST_CHANCE
        self._node.deadline = self._stop_requested_at + self._end_timeout
        self._finish(exits)
        self._node.deadline = math.inf

    def _finish(self, exits: bool) -> None:
        try:
            if self._deregisters:
                end_at = self._stop_requested_at + self._end_timeout
                end_registration(self._heartbeats, self._drain_timeout, end_at, exits)
        except Exception as error:
            log.warning("%s was not deregistered: %s", self.address, error)
            if is_temporary(error):
                self._node.give_up(self._stop_requested_at)
                self._heartbeats.processes.give_up()
        finally:
            self._has_ended.put(True)
            self._heartbeats.ownership.close()
            self._heartbeats.processes.change(State.LEFT)
            signals.release(self)

    def _give_up(self) -> None:
        """Lets the program end, although the thread may still be at work."""
        if self._thread.is_alive():
            if not self._is_abandoned:
                log.warning("%s is not deregistered yet, because the registry does not respond", self.address)
            self.abandon()
            self._node.give_up(self._stop_requested_at)
            self._heartbeats.processes.give_up()
        signals.release(self)
