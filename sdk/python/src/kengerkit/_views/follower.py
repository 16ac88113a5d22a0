"""The threads that keep a replica current. Until the feed has delivered a state, two more look for a fallback.

A child process may serve nothing, so a follower without a callback is paused there until its state is read.
"""

import _thread
import math
import os
import random
import sys
import threading
import time
from collections.abc import Iterable
from functools import partial
from typing import Any, Callable, Generic, Optional

from .._process import handover, uwsgi
from .._process.children import Caller, find_caller, will_run_program
from .._process.forks import new_thread, note_new_view
from .._transport.failures import is_denial
from .feed import Json
from .first_read import FirstRead
from .replica import Replica
from .saver import Saver
from .snapshot import State
from .waits import FALLBACK_TICK, LATE_AFTER, POLL_TIMEOUT, STALE_POLL_TIMEOUT, STALE_ROUND_TIMEOUT, STALE_TIMEOUT

#: Seconds before the first retry. The wait doubles with each failure, up to the maximum.
BACKOFF_MIN = 0.05
BACKOFF_MAX = 1.0
#: After a stream that lasted this many seconds, the wait starts at the minimum again.
STEADY_AFTER = 5.0
#: Without a thread, a read of the state fetches a snapshot if the last attempt is this many seconds old.
POLL_INTERVAL = BACKOFF_MAX
#: Seconds after a fork until a follower with a callback connects. A daemon first closes all its descriptors.
RESUME_AFTER = 0.5
#: Seconds between two looks of a wait at the follower. One without a thread advances only then.
LOOK_INTERVAL = 0.25

_running: set["Follower[Any]"] = set()
_paused: set["Follower[Any]"] = set()


class Follower(Generic[State]):
    def __init__(self, replica: Replica[State]) -> None:
        self._replica = replica
        self._next_poll = math.inf
        self._first_read: Optional[FirstRead] = None
        #: The state that a reader has fetched itself. It serves until the replica has one.
        self._fetched: Optional[State] = None

    def advance(self) -> None:
        """A follower without a thread works only in this call."""
        if self in _paused:
            self.resume()
        elif time.monotonic() >= self._next_poll and not self._replica.is_closed:
            self._poll()

    def wait_for(
        self,
        is_true: Callable[[], bool],
        timeout: Optional[float],
        insists: bool = False,
        advance: Optional[Callable[[], None]] = None,
    ) -> None:
        advance = advance or self.advance
        left = math.inf if timeout is None else timeout
        deadline = time.monotonic() + left
        woken = threading.Event()
        with self._replica.waking(lambda: woken.set() if is_true() else None, insists=insists):
            advance()
            while not (woken.is_set() or is_true()) and (left := min(left, deadline - time.monotonic())) > 0:
                woken.wait(min(left, LOOK_INTERVAL))
                # A test suite may have frozen the clock.
                left -= LOOK_INTERVAL
                advance()

    def wait_until_settled(self, timeout: float) -> None:
        self.wait_for(lambda: self._replica.is_settled, timeout)

    def delay_read(self, limits: Iterable[Optional[float]], may_block_threads: bool) -> Optional[State]:
        """Waits for the first state in these stages, unless an earlier read has used up the time.

        A reader that may block the threads fetches the state itself. Returns that state until the replica has one.
        """
        replica = self._replica
        first_read = self._first_read = self._first_read or FirstRead(replica.feed.registry)

        def is_done() -> bool:
            return replica.is_settled or self._fetched is not None

        def fetch() -> None:
            if not is_done():
                self._fetch_for_reader(first_read.seconds_left())

        if not (is_done() or first_read.is_over):
            advance = fetch if may_block_threads else self.advance
            for limit in limits:
                self.wait_for(is_done, min(first_read.seconds_left(), limit or math.inf), advance=advance)
            first_read.end(is_vain=not (replica.current or replica.rejection or self._fetched is not None))
        return None if replica.is_settled else self._fetched

    def start(self) -> None:
        _running.add(self)
        handover.continue_in_workers(_resume_all)
        uwsgi.check_options(registers=False)
        called_by = find_caller()
        is_import = called_by in (Caller.POOL_IMPORT, Caller.STARTUP_IMPORT, Caller.TARGET_IMPORT)
        if handover.forbids_threads():
            self._poll()
        elif is_import and not self._replica.on_change:
            _paused.add(self)
        else:
            self._start_threads()

    def close(self) -> None:
        """The threads end at the next event or failure."""
        if self._unpause():
            _running.discard(self)
        self._replica.close()

    def restart_after_fork(self) -> None:
        replica = self._replica
        replica.detach()
        self._first_read = self._fetched = None
        if replica.is_closed:
            _running.discard(self)
        elif handover.forbids_threads():
            self._next_poll = 0
        else:
            replica.start_over()
            _paused.add(self)
            # The child may be the worker of a server or a task queue, which relies on the callback.
            if replica.on_change and not will_run_program():
                # `Thread.start` would wait, and run the event loop that gevent still shares with the parent.
                _thread.start_new_thread(self._resume_later, (os.getpid(),))

    def resume(self) -> None:
        """Replaces polling or a pause with threads. The inherited state may be very old, and becomes the fallback."""
        if (self._unpause() or self._next_poll != math.inf) and not self._replica.is_closed:
            self._replica.feed.detach()
            self._start_threads()

    def _resume_later(self, pid: int) -> None:
        time.sleep(RESUME_AFTER)
        if self._runs_in(pid):
            self.resume()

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

        replica.publish()
        self._next_poll = deadline(POLL_INTERVAL)

    def _fetch_for_reader(self, seconds_left: float) -> None:
        """Leaves the replica's state to the thread of the feed, which may continue at any time."""
        replica = self._replica
        # It grows, so that a silent member costs little, and a slow one is heard in the end.
        timeout = POLL_TIMEOUT + replica.fallback.waited()
        deadline = time.monotonic() + min(2 * timeout, seconds_left)
        try:
            event, _ = replica.feed.fetch(timeout, deadline, may_use_threads=False)
            self._fetched = replica.subject.apply(None, event)
        except Exception as error:
            if not replica.current:
                replica.fail(error, replica.file_name())
                replica.review_fallback()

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
            replica.publish()
            time.sleep(POLL_INTERVAL if is_due else FALLBACK_TICK)

    def _ask_members(self, pid: int, saver: Saver[State]) -> None:
        replica = self._replica
        fallback = replica.fallback
        while self._runs_in(pid) and not (replica.current or fallback.has_member_state):
            file_name = replica.file_name()
            deadline = time.monotonic() + STALE_ROUND_TIMEOUT
            if (
                not replica.rejection
                and (snapshot := fallback.ask_members(STALE_TIMEOUT, deadline))
                and not replica.current
            ):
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
    followers = list(_running)
    for follower in followers:
        follower.resume()

    deadline = time.monotonic() + POLL_TIMEOUT
    for follower in followers:
        follower.wait_until_settled(deadline - time.monotonic())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restart_all)
