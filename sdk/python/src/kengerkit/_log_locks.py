"""Reads from inside logging. A formatter, a handler and `dictConfig` run under locks that other log lines need."""

import contextlib
import logging
import threading
from collections.abc import Iterator
from functools import partial

from ._children import calling_modules
from ._forks import new_thread

LOG_PACKAGES = ("logging", "loguru")
#: Those that a request of the SDK logs to.
LOGGERS = ("kengerkit", "urllib3.connection", "urllib3.connectionpool", "urllib3.response", "urllib3.util.retry")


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
