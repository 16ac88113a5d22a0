"""What changes if gevent or eventlet has replaced threads with greenlets."""

import sys
import threading
from typing import Callable, TypeVar, Union

T = TypeVar("T")


def is_monkey_patched() -> bool:
    return threading.get_ident.__module__ != "_thread"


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
