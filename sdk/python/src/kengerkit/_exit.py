"""Gives threads a moment for their last work when the process exits."""

import atexit
import os
import threading
import time
from typing import Callable

#: Seconds that an exiting process waits for all of them.
EXIT_TIMEOUT = 1.0

#: By thread: its process, and the function that makes it end.
_awaited: dict[threading.Thread, tuple[int, Callable[[], None]]] = {}


def await_at_exit(thread: threading.Thread, stop: Callable[[], None]) -> None:
    """`thread` has started, and calls `forget` when it ends."""
    _awaited[thread] = os.getpid(), stop


def forget(thread: threading.Thread) -> None:
    _awaited.pop(thread, None)


@atexit.register
def _stop_all() -> None:
    deadline = time.monotonic() + EXIT_TIMEOUT
    stops = {thread: stop for thread, (pid, stop) in _awaited.copy().items() if pid == os.getpid()}
    for stop in stops.values():
        stop()
    for thread in stops:
        thread.join(max(deadline - time.monotonic(), 0))
