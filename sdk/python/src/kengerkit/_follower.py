"""The thread that keeps a copy of the registry's state current, in this process and in those forked from it."""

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
from ._feed import Feed, Json

log = logging.getLogger("kengerkit")

State = TypeVar("State")

#: Seconds before the first retry. The wait doubles with each failure, up to the maximum.
BACKOFF_MIN = 0.05
BACKOFF_MAX = 1.0
#: After a stream that lasted this many seconds, the wait starts at the minimum again.
STEADY_AFTER = 5.0
#: Without a thread, a read of the state fetches a snapshot if the last attempt is this many seconds old.
POLL_INTERVAL = 1.0
#: Seconds that such a read waits for a member, and that a new worker waits for the current state.
POLL_TIMEOUT = 2.0

_running: set["Follower[Any]"] = set()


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
        on_change: Callable[[Optional[State], State], None],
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
        if time.monotonic() >= self._next_poll and not self.is_closed:
            self._poll()
        return self._state

    def start(self) -> None:
        _running.add(self)
        _servers.continue_in_workers(_resume_all)
        _servers.check_options(registers=False)
        if _servers.forbids_threads():
            self._poll()
        else:
            self._start_thread()

    def close(self) -> None:
        """The thread ends at its next event or failure."""
        self.is_closed = True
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
        else:
            self._start_thread()

    def resume_in_worker(self, deadline: float) -> None:
        """Replaces polling with a thread, and waits for it: the master's state may be as old as the server."""
        if self._next_poll != math.inf and not self.is_closed:
            self._feed.detach()
            woken = threading.Event()
            with self.waking(woken.set):
                self._start_thread()
                woken.wait(max(deadline - time.monotonic(), 0))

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
            started = time.monotonic()
            try:
                self._feed.read(self._receive)
            except Exception as error:
                # A greenlet survives a fork.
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
                self._on_change(previous, self.state)
            except Exception:
                log.exception("the callback of the watch of %s failed", self.subject)
        return True

    def _wake(self) -> None:
        for wake in self._wakers.copy():
            wake()


def _restart_all() -> None:
    """Restarting at the first use instead would give an idle worker an outdated state for its first request."""
    for follower in _running.copy():
        follower.restart_after_fork()


def _resume_all() -> None:
    deadline = time.monotonic() + POLL_TIMEOUT
    for follower in _running.copy():
        follower.resume_in_worker(deadline)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restart_all)
