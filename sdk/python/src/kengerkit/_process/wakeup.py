"""Keeps held signals away from event loops.

asyncio does not rely on its signal handler: it reads signal numbers from the descriptor of `signal.set_wakeup_fd`,
which the interpreter writes before any handler runs.
"""

import contextlib
import os
import socket
import threading
from typing import Callable

#: No signal has this number, so it only wakes the loop.
WAKE = 0


class Relay:
    """Copies signal numbers from its own descriptor to the program's, except those that are intercepted."""

    def __init__(self, program_fd: int, is_intercepted: Callable[[int], bool]) -> None:
        self.program_fd = program_fd
        self._is_intercepted = is_intercepted
        self._pid = os.getpid()
        # The program may close its descriptor, and the number may be reused.
        self._target = os.dup(program_fd)
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(True)
        self._writer.setblocking(False)
        threading.Thread(target=self._run, name="kengerkit-wakeup", daemon=True).start()

    def fileno(self) -> int:
        return self._writer.fileno()

    def deliver(self, signum: int) -> None:
        # The interpreter also drops the signal if the buffer is full.
        with contextlib.suppress(OSError):
            os.write(self._target, bytes([signum]))

    def close(self) -> None:
        self._writer.close()
        if self._pid != os.getpid():
            # A forked process has the descriptors, but not the thread.
            self._release()

    def _run(self) -> None:
        with contextlib.suppress(OSError):
            while received := self._reader.recv(1):
                self.deliver(WAKE if self._is_intercepted(received[0]) else received[0])
            self._release()

    def _release(self) -> None:
        self._reader.close()
        os.close(self._target)
