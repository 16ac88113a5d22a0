"""Reads from inside logging. A formatter, a handler and `dictConfig` run under locks that other log lines need."""

import contextlib
import logging
import threading
from collections.abc import Iterator
from functools import partial

from .children import calling_modules
from .forks import new_thread

LOG_PACKAGES = ("logging", "loguru")
#: Those that a request of the SDK logs to.
LOGGERS = ("kengerkit", "urllib3.connection", "urllib3.connectionpool", "urllib3.response", "urllib3.util.retry")


def is_called_by_sdk() -> bool:
    """Returns whether the reader is a log filter or the like, which a log line or a request of the SDK has called.

    Its wait or exception would stop the very thread that loads the state.
    """
    modules = calling_modules()
    calls = zip(modules, modules[1:])
    is_logging = any(callee == "logging" and caller.startswith("kengerkit.") for callee, caller in calls)
    return is_logging or "kengerkit.http" in modules


def may_hold_log_lock() -> bool:
    return any(module.partition(".")[0] in LOG_PACKAGES for module in calling_modules())


@contextlib.contextmanager
def deferred_logging() -> Iterator[None]:
    """Leaves this thread's log lines to another one. They may need a lock whose owner waits for the reader."""
    thread = threading.get_ident()
    records: list[logging.LogRecord] = []

    def defer(record: logging.LogRecord) -> bool:
        is_own = threading.get_ident() == thread
        if is_own:
            records.append(record)
        return not is_own

    loggers = [logging.getLogger(name) for name in LOGGERS]
    for logger in loggers:
        logger.addFilter(defer)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(defer)
        if records:
            new_thread("kengerkit-log", partial(_handle, records)).start()


def _handle(records: list[logging.LogRecord]) -> None:
    for record in records:
        logging.getLogger(record.name).handle(record)
