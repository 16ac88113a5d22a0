"""Intercepts signals whose handlers were not installed through `signal.signal`, as by uWSGI and uvloop.

A Python handler would not do: it is installed and run only in the main thread, which uWSGI keeps in C while it is idle.
The C handler of `faulthandler` just writes to a file, where any thread can see that the signal has arrived.
"""

import ctypes
import faulthandler
import io
import os
import threading
import time
from collections.abc import Iterable
from typing import Callable

#: Seconds between two checks for signals, and for handlers that the server has installed meanwhile.
INTERVAL = 0.1

_get_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
_swap_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)(("PyOS_setsig", ctypes.pythonapi))


def intercept(signals: Iterable[int], is_wanted: Callable[[int], bool], holds: Callable[[int], bool]) -> None:
    """Starts a thread for the life of the process. The server's handler gets each signal that `holds` declines."""
    pid = os.getpid()
    # Created in the main thread, so that the server cannot install a handler meanwhile.
    traps = {signum: _Trap(signum) for signum in signals}

    def run() -> None:
        # A greenlet survives a fork.
        while os.getpid() == pid:
            for signum, trap in traps.items():
                if trap.reader.read() and not holds(signum):
                    trap.disarm()
                    os.kill(pid, signum)
                elif is_wanted(signum):
                    trap.arm()
            time.sleep(INTERVAL)

    threading.Thread(target=run, name="kengerkit-signals", daemon=True).start()


class _Trap:
    def __init__(self, signum: int) -> None:
        reader, writer = os.pipe()
        os.set_blocking(reader, False)
        os.set_blocking(writer, False)
        self.reader = io.FileIO(reader)

        self._signum = signum
        self._server_handler = _get_handler(signum)
        # If the parent process has registered the signal, `register` alone would not install the handler.
        faulthandler.unregister(signum)
        faulthandler.register(signum, writer, all_threads=False)
        self._handler = _get_handler(signum)
        self.disarm()
        # A signal to a child, such as the worker of a pool, must not stop this process.
        os.register_at_fork(before=self.disarm, after_in_child=self.disarm)

    def arm(self) -> None:
        if _get_handler(self._signum) != self._handler:
            self._server_handler = _swap_handler(self._signum, self._handler)

    def disarm(self) -> None:
        if _get_handler(self._signum) == self._handler:
            _swap_handler(self._signum, self._server_handler)
