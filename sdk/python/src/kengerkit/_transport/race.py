"""Lets further attempts compete with one that is late."""

import contextlib
import threading
from collections.abc import Sequence
from functools import partial
from typing import Callable, TypeVar, Union

from .._process.forks import new_thread

T = TypeVar("T")

#: Seconds before the rivals start. A healthy member needs less, so that an ordinary start costs only one request.
HEAD_START = 0.25


def race(main: Callable[[], T], rivals: Sequence[Callable[[], T]], discard: Callable[[T], None]) -> T:
    """Returns the first result, and passes later ones to `discard`. Only an error of `main` ends the race."""
    outcomes: dict[str, Union[T, Exception]] = {}
    is_decided = threading.Event()

    def run(attempt: Callable[[], T]) -> None:
        try:
            result = attempt()
        except Exception as error:
            if attempt is not main:
                return
            outcomes.setdefault("first", error)
        else:
            if outcomes.setdefault("first", result) is not result:
                discard(result)
        is_decided.set()

    def start(attempt: Callable[[], T]) -> None:
        new_thread("kengerkit-connect", partial(run, attempt)).start()

    try:
        start(main)
    except RuntimeError:
        # Python 3.12 starts no thread once the main one has ended.
        return main()

    if not is_decided.wait(HEAD_START):
        with contextlib.suppress(RuntimeError):
            for rival in rivals:
                start(rival)
        is_decided.wait()

    outcome = outcomes["first"]
    if isinstance(outcome, Exception):
        raise outcome
    return outcome
