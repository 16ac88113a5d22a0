"""Gives threads a moment for their last work when the process exits."""

import atexit
import functools
import os
import threading
import time
from typing import Callable, NamedTuple

#: Seconds that an exiting process waits for all of them.
EXIT_TIMEOUT = 1.0


class _Awaited(NamedTuple):
    pid: int
    #: Makes the thread end.
    stop: Callable[[], None]
    at_os_exit: bool


_awaited: dict[threading.Thread, _Awaited] = {}
_exit_immediately = os._exit


def await_at_exit(thread: threading.Thread, stop: Callable[[], None], *, at_os_exit: bool = False) -> None:
    """`thread` has started, and calls `forget` when it ends."""
    _awaited[thread] = _Awaited(os.getpid(), stop, at_os_exit)
    if at_os_exit:
        _wrap_os_exit()


def forget(thread: threading.Thread) -> None:
    _awaited.pop(thread, None)


@atexit.register
def _stop_all(*, is_os_exit: bool = False) -> None:
    deadline = time.monotonic() + EXIT_TIMEOUT
    stops = {
        thread: awaited.stop
        for thread, awaited in _awaited.copy().items()
        if awaited.pid == os.getpid() and (awaited.at_os_exit or not is_os_exit)
    }
    for stop in stops.values():
        stop()
    for thread in stops:
        thread.join(max(deadline - time.monotonic(), 0))


@functools.cache
def _wrap_os_exit() -> None:
    """The children of RQ, Celery and `multiprocessing` end with it, which skips `atexit`."""
    global _exit_immediately
    _exit_immediately = os._exit
    os._exit = _stop_and_exit  # type: ignore[assignment]


def _stop_and_exit(status: int) -> None:
    try:
        # A job ends in the main thread. Any other is a watchdog, which must stop the program immediately.
        if threading.current_thread() is threading.main_thread():
            _stop_all(is_os_exit=True)
    finally:
        _exit_immediately(status)
