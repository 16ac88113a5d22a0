"""The thread that keeps a copy of the registry's state current.

In a child process that may serve nothing, a follower is paused until its state is read.
"""

import contextlib
import logging
import math
import os
import random
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, Callable, Generic, Optional, TypeVar

from . import _servers
from ._children import Caller, find_caller, is_helper_fork
from ._feed import Feed, Json
from ._listeners import listens_here

log = logging.getLogger("kengerkit")

State = TypeVar("State")

#: Seconds before the first retry. The wait doubles with each failure, up to the maximum.
BACKOFF_MIN = 0.05
BACKOFF_MAX = 1.0
#: After a stream that lasted this many seconds, the wait starts at the minimum again.
STEADY_AFTER = 5.0
#: Without a thread, a read of the state fetches a snapshot if the last attempt is this many seconds old.
POLL_INTERVAL = 1.0
#: Seconds that such a read waits for a member, and that a new worker or a paused follower waits for the current state.
POLL_TIMEOUT = 2.0

_running: set["Follower[Any]"] = set()
_paused: set["Follower[Any]"] = set()


class Follower(Generic[State]):
    """Replaces `state` after each event and never changes it in place, so that readers need no lock.

    `apply` returns the state after an event; it gets None in place of the previous state for a snapshot. `on_change`
    gets the previous and the new state.
    """

    def __init__(
        self,
        subject: str,
        feed: Feed,
        apply: Callable[[Optional[State], Json], State],
        on_change: Optional[Callable[[Optional[State], State], None]],
    ) -> None:
        self.subject = subject
        self._state: Optional[State] = None
        self.error: Optional[Exception] = None
        self.is_closed = False
        self._feed = feed
        self._apply = apply
        self._on_change = on_change
        self._wakers: set[Callable[[], None]] = set()
        self._next_poll = math.inf

    @property
    def state(self) -> Optional[State]:
        if self in _paused:
            # Nobody may ever read those that have a callback.
            _resume([self, *(other for other in _paused.copy() if other._on_change)])
        elif time.monotonic() >= self._next_poll and not self.is_closed:
            self._poll()
        return self._state

    def start(self) -> None:
        _running.add(self)
        _servers.continue_in_workers(_resume_all)
        _servers.check_options(registers=False)
        called_by = find_caller()
        is_import = called_by in (Caller.STARTUP_IMPORT, Caller.TARGET_IMPORT)
        if _servers.forbids_threads():
            self._poll()
        elif called_by is Caller.POOL_IMPORT or (is_import and not self._on_change):
            _paused.add(self)
        else:
            self._start_thread()

    def close(self) -> None:
        """The thread ends at its next event or failure."""
        self.is_closed = True
        if self._unpause():
            _running.discard(self)
        self._wake()

    @contextlib.contextmanager
    def waking(self, wake: Callable[[], None]) -> Iterator[None]:
        """Calls `wake`, in any thread, whenever the state, the error or `is_closed` changes."""
        self._wakers.add(wake)
        try:
            yield
        finally:
            self._wakers.discard(wake)

    def restart_after_fork(self) -> None:
        self._wakers.clear()
        self._feed.detach()
        if self.is_closed:
            _running.discard(self)
        elif _servers.forbids_threads():
            self._next_poll = 0
        elif self._on_change and not is_helper_fork() and listens_here():
            # This may be the worker of an unknown server, which relies on the callback.
            self._unpause()
            self._start_thread()
        else:
            _paused.add(self)

    def resume(self, deadline: float) -> None:
        """Replaces polling or a pause with a thread, and waits for it: the inherited state may be very old."""
        if (self._unpause() or self._next_poll != math.inf) and not self.is_closed:
            self._feed.detach()
            woken = threading.Event()
            with self.waking(woken.set):
                self._start_thread()
                woken.wait(max(deadline - time.monotonic(), 0))

    def _unpause(self) -> bool:
        """Returns True for only one of several threads."""
        try:
            _paused.remove(self)
        except KeyError:
            return False
        return True

    def _start_thread(self) -> None:
        self._next_poll = math.inf
        threading.Thread(target=self._run, args=(os.getpid(),), name="kengerkit-watch", daemon=True).start()

    def _poll(self) -> None:
        # The callback may read the state.
        self._next_poll = sys.maxsize
        self._feed.detach()
        try:
            self._feed.read(lambda name, event: self._receive(name, event) and name != "snapshot", POLL_TIMEOUT)
        except Exception as error:
            self.error = error
        self._next_poll = time.monotonic() + POLL_INTERVAL

    def _run(self, pid: int) -> None:
        backoff = BACKOFF_MIN
        while not self.is_closed:
            # A greenlet survives a fork.
            if os.getpid() != pid:
                return
            started = time.monotonic()
            try:
                self._feed.read(self._receive)
            except Exception as error:
                if os.getpid() != pid:
                    return
                level = logging.DEBUG if self.error or self.is_closed else logging.WARNING
                log.log(level, "the watch of %s is reconnecting and keeps its last state: %s", self.subject, error)
                was_steady = self.error is None and time.monotonic() - started >= STEADY_AFTER
                self.error = error
                self._wake()

                backoff = BACKOFF_MIN if was_steady else min(backoff * 2, BACKOFF_MAX)
                time.sleep(backoff * random.SystemRandom().uniform(0.5, 1))
        _running.discard(self)

    def _receive(self, name: str, event: Json) -> bool:
        if self.is_closed:
            return False

        previous = self.state
        if name != "bookmark":
            self._state = self._apply(None if name == "snapshot" else previous, event)
        if self.error:
            log.info("the watch of %s is connected again", self.subject)
            self.error = None

        if self.state is not None and self.state is not previous:
            self._wake()
            try:
                if self._on_change:
                    self._on_change(previous, self.state)
            except Exception:
                log.exception("the callback of the watch of %s failed", self.subject)
        return True

    def _wake(self) -> None:
        for wake in self._wakers.copy():
            wake()


def _restart_all() -> None:
    for follower in _running.copy():
        follower.restart_after_fork()


def _resume_all() -> None:
    _resume(list(_running))


def _resume(followers: list[Follower[Any]]) -> None:
    deadline = time.monotonic() + POLL_TIMEOUT
    for follower in followers:
        follower.resume(deadline)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restart_all)
