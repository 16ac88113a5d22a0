"""The handover from a master that loads the application to its workers."""

import importlib
import socket
import ssl
import sys
import traceback
from typing import Callable

from urllib3.util import ssl_ as urllib3_ssl

from . import uwsgi
from .greenlets import is_monkey_patched

GREEN_WORKERS = ("gunicorn.workers.ggevent", "gunicorn.workers.geventlet")

#: Not empty in a master that uses the SDK, and in its forks until they are workers.
_handovers: list[Callable[[], None]] = []


def continue_in_workers(resume: Callable[[], None]) -> None:
    """In a master, makes each worker call `resume` where it would otherwise load the application."""
    if not _handovers:
        if uwsgi.is_master():
            uwsgi.after_fork(_start_worker)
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
    return bool(_handovers and (uwsgi.module() or is_monkey_patched() or any(map(sys.modules.get, GREEN_WORKERS))))


def can_connect_in_threads() -> bool:
    """Not if gevent has patched only the sockets, as for grequests. Each then works only in its own thread."""
    return not forbids_threads() and (is_monkey_patched() or not socket.socket.__module__.startswith("gevent."))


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
    if uwsgi.module() and "gevent" in sys.modules:
        # Otherwise, all workers share the master's event loop.
        sys.modules["gevent"].reinit()
    if vars(urllib3_ssl)["SSLContext"].__module__ == "ssl":
        # The class that urllib3 has imported raises RecursionError once the worker has monkey-patched `ssl`.
        vars(urllib3_ssl)["SSLContext"] = ssl.SSLContext

    handovers = _handovers.copy()
    _handovers.clear()
    for resume in handovers:
        resume()
