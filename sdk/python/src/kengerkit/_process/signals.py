"""Ends registrations before SIGTERM or SIGINT reaches the program.

While a service is registered, the handler of this module takes the place of the program's handlers, also of handlers
that a server installs later. For that, `signal.signal`, `signal.getsignal` and `signal.set_wakeup_fd` are replaced; to
the program, they behave as before. When all registrations have ended, the signal is sent again, and the program's
handler and event loop get it. If the signal is repeated meanwhile, the program gets it immediately.
"""

import contextlib
import functools
import os
import signal
import sys
import threading
import time
from types import FrameType
from typing import Any, Optional, Protocol

from . import servers, uwsgi
from .wakeup import Relay

HANDLED = (signal.SIGTERM, signal.SIGINT)
#: Seconds within which a repeated signal does not count: systemd sends SIGTERM to all processes of a service, and then
#: the server sends it to its workers again.
REPETITION = 1.0


class Registration(Protocol):
    def is_alive(self) -> bool: ...

    def request_stop(self) -> None:
        """Begins the end and returns at once. Called in signal handlers."""

    def abandon(self) -> None:
        """Lets the process end without waiting for the registration. Called in signal handlers."""


_set_handler = signal.signal
_get_handler = signal.getsignal
_set_wakeup_fd = signal.set_wakeup_fd
#: Stands in for the program's wakeup descriptor, if it has one.
_relay: Optional[Relay] = None
#: The program's handlers of the signals that this module handles now.
_handlers: dict[int, Any] = {}
_registrations: list[Registration] = []
#: Signals that the program gets when the registrations have ended, with their times.
_held: dict[int, float] = {}
#: The signals that each thread has blocked for its fork.
_blocked: dict[int, set[int]] = {}


def hold_for(registration: Registration) -> bool:
    """Lets signals wait for the end of this registration. Returns False outside of the main thread."""
    if not _is_main_thread():
        return False
    _registrations.append(registration)
    if signal.signal is not _signal and not uwsgi.module():
        signal.signal = _signal  # type: ignore[assignment]
        signal.getsignal = _getsignal  # type: ignore[assignment]
        for signum in HANDLED:
            _install(signum, _get_handler(signum))
        # On Windows, event loops do not dispatch signals.
        if sys.platform != "win32":
            signal.set_wakeup_fd = _relay_wakeup_fd
            _reinstall_wakeup_fd()
    _intercept_other_stops(os.getpid())
    return True


def release(registration: Registration) -> None:
    """Sends the held signals again if this was the last registration. Called by any thread."""
    if registration in _registrations:
        _registrations.remove(registration)
    for signum in list(_held):
        if _registrations or _held.pop(signum, None) is None:
            continue
        if sys.platform == "win32":
            signal.raise_signal(signum)
        else:
            # To the process, so that it also interrupts a system call of the main thread.
            os.kill(os.getpid(), signum)


def restore() -> None:
    """Installs the program's own handlers again, unless a registration still runs.

    Outside of the main thread, this is impossible, and signals still pass through this module.
    """
    if _registrations or not _is_main_thread():
        return
    signal.signal, signal.getsignal = _set_handler, _get_handler
    signal.set_wakeup_fd = _set_wakeup_fd
    if _relay is not None:
        _reinstall_wakeup_fd()
    for signum, handler in _handlers.items():
        if _get_handler(signum) is _handle:
            _set_handler(signum, handler)
    _handlers.clear()


def _is_main_thread() -> bool:
    """Under eventlet, only the kernel's id tells."""
    return threading.current_thread() is threading.main_thread() or threading.get_native_id() == os.getpid()


def _signal(signum: int, handler: Any) -> Any:
    if signum not in HANDLED:
        return _set_handler(signum, handler)
    before = _getsignal(signum)
    _install(signum, handler)
    return before


def _getsignal(signum: int) -> Any:
    handler = _get_handler(signum)
    return _handlers.get(signum) if handler is _handle else handler


def _relay_wakeup_fd(fd: int, /, *, warn_on_full_buffer: bool = True) -> int:
    global _relay
    # Validates the descriptor and the calling thread.
    before = _set_wakeup_fd(fd, warn_on_full_buffer=warn_on_full_buffer)
    relay, _relay = _relay, None
    if relay is not None:
        before = relay.program_fd if before == relay.fileno() else before
        relay.close()

    if fd != -1 and signal.set_wakeup_fd is _relay_wakeup_fd:
        _relay = Relay(fd, lambda signum: _get_handler(signum) is _handle)
        _set_wakeup_fd(_relay.fileno(), warn_on_full_buffer=warn_on_full_buffer)
    return before


def _reinstall_wakeup_fd() -> None:
    """Adds or removes the relay for the descriptor that the program has already set."""
    # The program may have closed it.
    with contextlib.suppress(OSError, ValueError):
        _relay_wakeup_fd(_relay_wakeup_fd(-1))


def _install(signum: int, handler: Any) -> None:
    if callable(handler) or handler == signal.SIG_DFL:
        _set_handler(signum, _handle)
        _handlers[signum] = handler
    elif handler is not None:
        # An ignored signal stays ignored.
        _set_handler(signum, handler)


@functools.cache
def _intercept_other_stops(_pid: int) -> None:
    """Covers the servers that are stopped without `signal.signal`, once in each process."""
    if (event := servers.hypercorn_shutdown_event()) is not None:
        is_set = event.is_set
        event.is_set = lambda: is_set() and not _request_stops()
    elif sys.platform != "win32" and (uwsgi.module() or "uvloop" in sys.modules):
        # Python can be built without ctypes.
        with contextlib.suppress(ImportError):
            from .trap import intercept

            intercept(HANDLED, _is_bypassed, _holds)


def _is_bypassed(signum: int) -> bool:
    return bool(_registrations and (uwsgi.module() or _get_handler(signum) not in (_handle, signal.SIG_IGN)))


def _request_stops() -> bool:
    """Returns whether any registration has yet to end."""
    for registration in _registrations.copy():
        registration.request_stop()
    return bool(_registrations)


def _holds(signum: int) -> bool:
    """Takes a signal, and returns False if the program must get it now."""
    # In a forked process, the threads of its parent are not alive.
    running = [registration for registration in _registrations if registration.is_alive()]
    if running and not _held:
        _held[signum] = time.monotonic()
        # If the last registration has just ended, it did not see the signal.
        if _request_stops() or _held.pop(signum, None) is None:
            return True
    elif running and time.monotonic() - max(_held.values(), default=0.0) < REPETITION:
        # Ctrl-C reaches a whole group of processes, and its supervisor may send SIGTERM as well.
        return True
    for registration in running:
        registration.abandon()
    _held.clear()
    return False


def _handle(signum: int, frame: Optional[FrameType]) -> None:
    if _holds(signum):
        return
    handler = _handlers[signum]
    if callable(handler):
        if _relay is not None:
            _relay.deliver(signum)
        handler(signum, frame)
        return
    _set_handler(signum, signal.SIG_DFL)
    signal.raise_signal(signum)
    # The first process of a container survives this signal without a handler.
    os._exit(128 + signum)


def _block_for_fork() -> None:
    """Python discards what its handlers catch in a new child, which would then survive an early `terminate()`."""
    if fatal := {signum for signum, handler in _handlers.copy().items() if handler == signal.SIG_DFL}:
        _blocked[threading.get_ident()] = fatal - signal.pthread_sigmask(signal.SIG_BLOCK, fatal)


def _unblock() -> None:
    if blocked := _blocked.pop(threading.get_ident(), None):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)


def _forget_parent() -> None:
    _registrations.clear()
    _held.clear()
    try:
        restore()
    finally:
        _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block_for_fork, after_in_parent=_unblock, after_in_child=_forget_parent)
