"""The threads that keep a replica current. Until the feed has delivered a state, two more look for a fallback.

In a child process that may serve nothing, a follower is paused until its state is read.
"""

import math
import os
import random
import sys
import threading
import time
from functools import partial
from typing import Any, Callable, Generic, Optional

import requests

from . import _handover, _servers, _uwsgi
from ._children import Caller, find_caller, is_helper_fork
from ._failures import is_denial
from ._feed import Json
from ._forks import new_thread, note_new_view
from ._listeners import listens_here
from ._replica import Replica
from ._saver import Saver
from ._snapshot import State

#: Seconds before the first retry. The wait doubles with each failure, up to the maximum.
BACKOFF_MIN = 0.05
BACKOFF_MAX = 1.0
#: After a stream that lasted this many seconds, the wait starts at the minimum again.
STEADY_AFTER = 5.0
#: Without a thread, a read of the state fetches a snapshot if the last attempt is this many seconds old.
POLL_INTERVAL = 1.0
#: Seconds that such a read waits for a member, and that a new worker or a paused follower waits for the current state.
POLL_TIMEOUT = 2.0
#: Seconds without a response after which the search for a fallback begins, and the interval of its steps.
LATE_AFTER = 0.25
FALLBACK_TICK = 0.05
#: Seconds that each member gets to send a stale state. Without a thread, the search must fit into the patience.
STALE_TIMEOUT = 3.0
STALE_POLL_TIMEOUT = 1.0

_running: set["Follower[Any]"] = set()
_paused: set["Follower[Any]"] = set()


class Follower(Generic[State]):
    def __init__(self, replica: Replica[State]) -> None:
        self._replica = replica
        self._next_poll = math.inf

    @property
    def state(self) -> Optional[State]:
        self.advance()
        if self._replica.current is None:
            self._delay_read()
        return self._replica.read()

    def advance(self) -> None:
        """A follower without a thread works only in this call."""
        if self in _paused:
            # Nobody may ever read those that have a callback.
            _resume([self, *(other for other in _paused.copy() if other._replica.on_change)])
        elif time.monotonic() >= self._next_poll and not self._replica.is_closed:
            self._poll()

    def start(self) -> None:
        _running.add(self)
        _handover.continue_in_workers(_resume_all)
        _uwsgi.check_options(registers=False)
        called_by = find_caller()
        is_import = called_by in (Caller.STARTUP_IMPORT, Caller.TARGET_IMPORT)
        if _handover.forbids_threads():
            self._poll()
        elif called_by is Caller.POOL_IMPORT or (is_import and not self._replica.on_change):
            _paused.add(self)
        else:
            self._start_threads()

    def close(self) -> None:
        """The threads end at the next event or failure."""
        if self._unpause():
            _running.discard(self)
        self._replica.close()

    def restart_after_fork(self) -> None:
        self._replica.detach()
        if self._replica.is_closed:
            _running.discard(self)
        elif _handover.forbids_threads():
            self._next_poll = 0
        elif self._replica.on_change and not is_helper_fork() and listens_here():
            # This may be the worker of an unknown server, which relies on the callback.
            self._unpause()
            self._start_threads()
        else:
            _paused.add(self)

    def resume(self, deadline: float) -> None:
        """Replaces polling or a pause with a thread, and waits for it: the inherited state may be very old."""
        replica = self._replica
        if (self._unpause() or self._next_poll != math.inf) and not replica.is_closed:
            replica.feed.detach()
            self._start_threads()
            # This wait is also that of the first read.
            replica.fallback.read_deadline()
            self._wait_for_current(deadline, lambda: replica.failure or replica.fallback.patience_left() <= 0)

    def _delay_read(self) -> None:
        replica = self._replica
        fallback = replica.fallback

        def is_pointless() -> bool:
            # A member that responds without a leader may soon have one.
            is_down = isinstance(replica.failure, requests.ConnectionError)
            return is_down or replica.rejection is not None or replica.is_closed

        # Without a thread, the poll has waited already.
        if self._next_poll == math.inf and fallback.should_delay_read() and not _servers.runs_event_loop():
            self._wait_for_current(fallback.read_deadline(), is_pointless)
            if not (replica.current or replica.feed.has_opened or is_pointless()):
                replica.cache.note_vain_read()

    def _wait_for_current(self, deadline: float, gives_up: Callable[[], object]) -> None:
        woken = threading.Event()

        def wake() -> None:
            if self._replica.current or gives_up():
                woken.set()

        with self._replica.waking(wake):
            wake()
            woken.wait(max(deadline - time.monotonic(), 0))

    def _unpause(self) -> bool:
        """Returns True for only one of several threads."""
        try:
            _paused.remove(self)
        except KeyError:
            return False
        return True

    def _start_threads(self) -> None:
        self._next_poll = math.inf
        self._replica.start_over()
        note_new_view()

        saver = Saver(self._replica.cache, self._replica.subject)
        saver.start()
        _spawn("watch", self._follow, saver)
        _spawn("fallback", self._find_fallback, saver)

    def _poll(self) -> None:
        # The callback may read the state.
        self._next_poll = sys.maxsize
        replica = self._replica

        def deadline(limit: float) -> float:
            left = 0 if replica.current else replica.fallback.patience_left()
            return time.monotonic() + (min(left, limit) if left > 0 else limit)

        file_name = replica.file_name()
        try:
            event, _ = replica.feed.fetch(POLL_TIMEOUT, deadline(POLL_TIMEOUT))
            # The program may close the view before any worker has saved it.
            Saver(replica.cache, replica.subject).save_now(file_name, replica.receive("snapshot", event))
        except Exception as error:
            replica.fail(error, file_name)
            if not (replica.current or replica.fallback.has_member_state or replica.rejection):
                replica.fallback.ask_members(STALE_POLL_TIMEOUT, deadline(STALE_TIMEOUT))
            replica.review_fallback()

        replica.publish(is_late=True)
        self._next_poll = deadline(POLL_INTERVAL)

    def _follow(self, pid: int, saver: Saver[State]) -> None:
        replica = self._replica

        def receive(name: str, event: Json) -> bool:
            if replica.is_closed:
                return False
            saver.save(file_name, replica.receive(name, event))
            replica.publish()
            return True

        backoff = BACKOFF_MIN
        while self._runs_in(pid):
            started = time.monotonic()
            file_name = replica.file_name()
            try:
                replica.feed.read(receive)
            except Exception as error:
                if os.getpid() != pid:
                    return
                if is_denial(error):
                    saver.discard()
                elif replica.failure is None:
                    saver.flush()

                was_steady = replica.failure is None and time.monotonic() - started >= STEADY_AFTER
                replica.fail(error, file_name)
                replica.publish()
                backoff = BACKOFF_MIN if was_steady else min(backoff * 2, BACKOFF_MAX)
                time.sleep(backoff * random.SystemRandom().uniform(0.5, 1))

        if os.getpid() == pid:
            saver.stop()
            _running.discard(self)

    def _find_fallback(self, pid: int, saver: Saver[State]) -> None:
        replica = self._replica
        fallback = replica.fallback
        is_late = False
        # Lets the program begin its wait.
        time.sleep(FALLBACK_TICK)
        while self._runs_in(pid) and not replica.current:
            if not is_late and (replica.failure or (fallback.waited() >= LATE_AFTER and not replica.feed.has_opened)):
                is_late = True
                # Members that hang must not delay the saved state.
                _spawn("stale", self._ask_members, saver)
                fallback.load_file()

            is_due = replica.review_fallback()
            replica.publish(is_late=is_late)
            time.sleep(POLL_INTERVAL if is_due else FALLBACK_TICK)

    def _ask_members(self, pid: int, saver: Saver[State]) -> None:
        replica = self._replica
        fallback = replica.fallback
        while self._runs_in(pid) and not (replica.current or fallback.has_member_state):
            file_name = replica.file_name()
            if not replica.rejection and (snapshot := fallback.ask_members(STALE_TIMEOUT)) and not replica.current:
                # That member may fail next.
                saver.save(file_name, snapshot)
            time.sleep(POLL_INTERVAL)

    def _runs_in(self, pid: int) -> bool:
        # A greenlet survives a fork.
        return os.getpid() == pid and not self._replica.is_closed


def _spawn(name: str, target: Callable[[int, Saver[State]], None], saver: Saver[State]) -> None:
    new_thread(f"kengerkit-{name}", partial(target, os.getpid(), saver)).start()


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
