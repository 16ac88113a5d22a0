"""The role of this process in its server, and the handover from a master that loads the application to its workers."""

import asyncio
import contextlib
import functools
import importlib
import logging
import multiprocessing
import signal
import socket
import ssl
import sys
import threading
import traceback
from typing import Any, Callable, TypeVar, Union

from urllib3.util import ssl_ as urllib3_ssl

from . import _uwsgi

log = logging.getLogger("kengerkit")

T = TypeVar("T")

GREEN_WORKERS = ("gunicorn.workers.ggevent", "gunicorn.workers.geventlet")

#: Not empty in a master that uses the SDK, and in its forks until they are workers.
_handovers: list[Callable[[], None]] = []


def continue_in_workers(resume: Callable[[], None]) -> None:
    """In a master, makes each worker call `resume` where it would otherwise load the application."""
    if not _handovers:
        if _uwsgi.is_master():
            _uwsgi.after_fork(_start_worker)
        elif _is_called_by_gunicorn_master():
            _before_gunicorn_worker_serves(_start_worker)
        else:
            return
    if resume not in _handovers:
        _handovers.append(resume)


def forbids_threads() -> bool:
    """Returns whether this is a master that must leave background work to its workers.

    uWSGI forks without taking the GIL, so a worker would deadlock if a thread held it. The master of gunicorn does not
    run greenlets, and a monkey patch that is yet to come would break running threads.
    """
    return bool(_handovers and (_uwsgi.module() or is_monkey_patched() or any(map(sys.modules.get, GREEN_WORKERS))))


def is_monkey_patched() -> bool:
    """gevent and eventlet replace threads with greenlets."""
    return threading.get_ident.__module__ != "_thread"


def can_connect_in_threads() -> bool:
    """Not if gevent has patched only the sockets, as for grequests. Each then works only in its own thread."""
    return not forbids_threads() and (is_monkey_patched() or not socket.socket.__module__.startswith("gevent."))


def runs_event_loop() -> bool:
    """Returns whether this thread runs asyncio or trio, whose other tasks would stop during a wait."""
    with contextlib.suppress(RuntimeError):
        asyncio.get_running_loop()
        return True
    with contextlib.suppress(RuntimeError, LookupError, AttributeError):
        sys.modules["trio"].lowlevel.current_task()
        return True
    return False


def call_blocking(function: Callable[[], T]) -> T:
    """Under gevent, calls it in a real thread, because a greenlet that waits for the disk stops all others."""
    # Libraries import gevent also under eventlet, which does not run gevent's event loop.
    if not threading.get_ident.__module__.startswith("gevent."):
        return function()

    def outcome() -> Union[T, OSError]:
        # gevent would print the exception.
        try:
            return function()
        except OSError as error:
            return error

    result: Union[T, OSError] = sys.modules["gevent"].get_hub().threadpool.apply(outcome)
    if isinstance(result, OSError):
        raise result
    return result


def check_options(registers: bool) -> bool:
    """Logs the options that the server lacks, and returns whether threads run in its workers."""
    if not _uwsgi.module():
        return True
    stalls = _uwsgi.thread_hints(is_monkey_patched())
    if _uwsgi.module().worker_id() <= 1:
        for hint in stalls + (_uwsgi.registration_hints() if registers else []):
            _log_once(hint)
    return not stalls


def is_worker() -> bool:
    """Returns whether the server replaces this process if it exits without having been told to stop."""
    return is_gunicorn_worker() or _uwsgi.is_worker() or hypercorn_shutdown_event() is not None


def is_gunicorn_worker() -> bool:
    """The master handles SIGHUP, its workers do not."""
    return "gunicorn.arbiter" in sys.modules and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL


def hypercorn_shutdown_event() -> Any:
    """Returns the event that a worker of Hypercorn polls instead of handling signals, or None in other processes."""
    process = vars(multiprocessing.current_process())
    is_hypercorn = str(getattr(process.get("_target"), "__module__", "")).startswith("hypercorn.")
    return process["_kwargs"].get("shutdown_event") if is_hypercorn else None


@functools.cache
def _log_once(hint: str) -> None:
    log.warning("change the options of uWSGI: %s", hint)


def _is_called_by_gunicorn_master() -> bool:
    callers = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(None)}
    return "gunicorn.app.base" in dict(callers) and ("gunicorn.arbiter", "spawn_worker") not in callers


def _before_gunicorn_worker_serves(callback: Callable[[], None]) -> None:
    """A reload would reset the `post_worker_init` hook, and fork hooks run before the worker has its event loop."""
    worker = importlib.import_module("gunicorn.workers.base").Worker
    load = worker.load_wsgi

    def load_wsgi(self: object) -> None:
        callback()
        load(self)

    worker.load_wsgi = load_wsgi


def _start_worker() -> None:
    if _uwsgi.module() and "gevent" in sys.modules:
        # Otherwise, all workers share the master's event loop.
        sys.modules["gevent"].reinit()
    if vars(urllib3_ssl)["SSLContext"].__module__ == "ssl":
        # The class that urllib3 has imported raises RecursionError once the worker has monkey-patched `ssl`.
        vars(urllib3_ssl)["SSLContext"] = ssl.SSLContext

    handovers = _handovers.copy()
    _handovers.clear()
    for resume in handovers:
        resume()
