"""The role of this process in its server."""

import multiprocessing
import signal
import sys
from typing import Any

from . import uwsgi


def is_worker() -> bool:
    """Returns whether the server replaces this process if it exits without having been told to stop."""
    return is_gunicorn_worker() or uwsgi.is_worker() or hypercorn_shutdown_event() is not None


def is_gunicorn_worker() -> bool:
    """The master handles SIGHUP, its workers do not."""
    return "gunicorn.arbiter" in sys.modules and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL


def hypercorn_shutdown_event() -> Any:
    """Returns the event that a worker of Hypercorn polls instead of handling signals, or None in other processes."""
    process = vars(multiprocessing.current_process())
    is_hypercorn = str(getattr(process.get("_target"), "__module__", "")).startswith("hypercorn.")
    return process["_kwargs"].get("shutdown_event") if is_hypercorn else None
