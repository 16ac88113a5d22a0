"""Delays a fork while another thread may hold a lock that the child would inherit, and wait for in vain.

OpenSSL takes such locks while it connects, and when a thread ends. So does the buffer of a log stream.

A fork hook stops an event loop, and swallows the exceptions of signal handlers. So a fork waits for a TLS request
only right after the start of a view, when a handshake is likely, and on Linux only while that request is computing.
"""

import atexit
import contextlib
import logging
import math
import os
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Callable, NamedTuple, Optional

from .greenlets import is_monkey_patched

log = logging.getLogger("kengerkit")

#: Maximum number of seconds that a fork waits.
DELAY_MAX = 1.0
LOOK_INTERVAL = 0.001


class _Task(NamedTuple):
    """A thread, as Linux shows it."""

    native_id: int
    cpu_clock: int


class _Section(NamedTuple):
    thread: int
    #: The time from which it counts.
    since: float
    #: Set if the thread holds no lock while it sleeps: OpenSSL has none while it waits for the network.
    task: Optional[_Task]


#: Held during a fork, so that no section begins and no thread ends. A signal handler may take it again.
_gate = threading.RLock()
#: One for each call of `_delay_forks`.
_sections: dict[object, _Section] = {}
_view_started_at = -math.inf
#: When the code of a thread has ended, by the kernel's id.
_ended_at: dict[int, float] = {}


def note_new_view() -> None:
    global _view_started_at
    _view_started_at = time.monotonic()


def tls_request() -> contextlib.AbstractContextManager[None]:
    if is_monkey_patched() or not _is_recent(_view_started_at):
        return contextlib.nullcontext()

    task = None
    if sys.platform == "linux":
        task = _Task(threading.get_native_id(), time.pthread_getcpuclockid(threading.get_ident()))
    return _delay_forks(_view_started_at, task)


@contextlib.contextmanager
def _delay_forks(since: float, task: Optional[_Task] = None) -> Iterator[None]:
    key = object()
    # Greenlets do not switch while they hold such a lock.
    if not is_monkey_patched():
        with _between_forks():
            _sections[key] = _Section(threading.get_ident(), since, task)
    try:
        yield
    finally:
        _sections.pop(key, None)


def new_thread(name: str, target: Callable[[], None]) -> threading.Thread:
    """Returns a daemon thread that is not started yet."""

    def run() -> None:
        try:
            target()
        finally:
            if not is_monkey_patched():
                with _between_forks():
                    _forget_ended_threads()
                    _ended_at[threading.get_native_id()] = time.monotonic()

    return threading.Thread(target=run, name=name, daemon=True)


@contextlib.contextmanager
def _between_forks() -> Iterator[None]:
    """Gives up in the end, because the hook of another library may make the fork wait for this thread."""
    gate = _gate
    has_gate = gate.acquire(timeout=2 * DELAY_MAX)
    try:
        yield
    finally:
        if has_gate:
            gate.release()


def _handle_record(record: logging.LogRecord) -> None:
    with _delay_forks(time.monotonic()):
        type(log).handle(log, record)


def _forget_ended_threads() -> None:
    """Only Linux shows when a thread is gone."""
    for thread, ended_at in _ended_at.copy().items():
        if not (_is_recent(ended_at) and os.path.exists(f"/proc/self/task/{thread}")):
            _ended_at.pop(thread, None)


def _is_recent(moment: float) -> bool:
    """A test may have moved the clock."""
    return 0 <= time.monotonic() - moment < DELAY_MAX


def _other_sections() -> list[_Section]:
    sections = _sections.copy().values()
    return [section for section in sections if section.thread != threading.get_ident() and _is_recent(section.since)]


def _are_asleep(tasks: list[_Task]) -> bool:
    """One that wakes later needs the GIL before it can enter OpenSSL, and the forking thread has that."""
    try:
        cpu_times = [time.clock_gettime_ns(task.cpu_clock) for task in tasks]
        stats = [Path(f"/proc/self/task/{task.native_id}/stat").read_bytes() for task in tasks]
        # Reading a file releases the GIL.
        have_run = cpu_times != [time.clock_gettime_ns(task.cpu_clock) for task in tasks]
    except OSError:
        return False
    # The state follows the thread's name, see proc_pid_stat(5).
    return not have_run and all(stat.rpartition(b") ")[2].startswith(b"S") for stat in stats)


def _may_hold_locks() -> bool:
    _forget_ended_threads()
    sections = _other_sections()
    tasks = [section.task for section in sections if section.task]
    return bool(_ended_at) or len(tasks) < len(sections) or not _are_asleep(tasks)


def _before_fork() -> None:
    _gate.acquire()
    while _may_hold_locks():
        time.sleep(LOOK_INTERVAL)


@atexit.register
def _before_exit() -> None:
    """OpenSSL frees its tables at the exit, also under a handshake with a member that was not needed."""
    while _may_hold_locks() or _other_sections():
        time.sleep(LOOK_INTERVAL)


def _after_fork_in_parent() -> None:
    _gate.release()


def _after_fork_in_child() -> None:
    global _gate
    _gate = threading.RLock()
    _sections.clear()
    _ended_at.clear()


if hasattr(os, "register_at_fork"):
    log.handle = _handle_record  # type: ignore[method-assign]
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
