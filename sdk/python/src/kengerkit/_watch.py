"""What all live views offer: waiting, iteration and callbacks, for threads and for asyncio."""

import asyncio
import contextlib
import inspect
import math
import threading
import time
import weakref
from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Any, Callable, Generic, Optional, TypeVar

from ._feed import Feed, Json
from ._follower import POLL_INTERVAL, Follower, State
from .exceptions import KengerKitError, ServerError, TrustError
from .http import NOTHING_DONE

Update = TypeVar("Update")
Self = TypeVar("Self", bound="Watch[Any, Any]")


class Watch(Generic[State, Update]):
    """A live view. It follows the registry until it is closed or, if it has no callback, garbage collected.

    `compare` returns what users are told about a new state, or None if nothing has changed for them.
    """

    def __init__(
        self,
        subject: str,
        feed: Feed,
        timeout: Optional[float],
        apply: Callable[[Optional[State], Json], State],
        compare: Callable[[Optional[State], State], Optional[Update]],
        on_change: Optional[Callable[[Update], object]],
    ) -> None:
        if on_change is not None and (not callable(on_change) or inspect.iscoroutinefunction(on_change)):
            raise TypeError(f"on_change must be a plain function, not {on_change!r}; with asyncio, use `async for`")

        def notify(previous: Optional[State], state: State) -> None:
            if on_change is not None and (update := compare(previous, state)) is not None:
                on_change(update)

        self._timeout = timeout
        self._compare = compare
        self._follower = Follower(subject, feed, apply, None if on_change is None else notify)
        if on_change is None:
            weakref.finalize(self, self._follower.close)
        self._follower.start()

    @property
    def error(self) -> Optional[Exception]:
        """Why the view may be outdated, while no member sends the feed."""
        return self._follower.error

    def wait(self: Self, timeout: Optional[float] = None) -> Self:
        """Waits for the first state, by default for the client's timeout, and returns this view.

        Raises TimeoutError, or the error of a rejected request. The view keeps trying.
        """
        self._wait_for(self._is_settled, self._timeout if timeout is None else timeout)
        self._loaded()
        return self

    async def wait_async(self: Self, timeout: Optional[float] = None) -> Self:
        """As `wait`, without blocking the event loop."""
        await self._wait_for_async(self._is_settled, self._timeout if timeout is None else timeout)
        self._loaded()
        return self

    def close(self) -> None:
        """Ends iterations and updates. The last state stays readable."""
        self._follower.close()

    def __enter__(self: Self) -> Self:
        try:
            return self.wait()
        except BaseException:
            self.close()
            raise

    async def __aenter__(self: Self) -> Self:
        try:
            return await self.wait_async()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Update]:
        """Yields the current state, and then each change. A slow consumer gets several changes as one."""
        seen: Optional[State] = None
        while True:
            self._wait_for(partial(self._has_news, seen), None)
            if self._follower.is_closed:
                return
            previous, seen = seen, self._loaded()
            if (update := self._compare(previous, seen)) is not None:
                yield update

    async def __aiter__(self) -> AsyncIterator[Update]:
        seen: Optional[State] = None
        while True:
            await self._wait_for_async(partial(self._has_news, seen), None)
            if self._follower.is_closed:
                return
            previous, seen = seen, self._loaded()
            if (update := self._compare(previous, seen)) is not None:
                yield update

    def _loaded(self) -> State:
        """Returns the state, or raises why there is none."""
        error = self.error
        if (state := self._follower.state) is not None:
            return state
        if error and _is_rejection(error):
            raise error.with_traceback(None)
        reason = "the watch is closed" if self._follower.is_closed else error or "no member has responded"
        raise TimeoutError(f"cannot load {self._follower.subject}: {reason}") from error

    def _is_settled(self) -> bool:
        return self._has_news(None)

    def _has_news(self, seen: Optional[State]) -> bool:
        follower = self._follower
        return follower.is_closed or follower.state is not seen or (seen is None and _is_rejection(follower.error))

    def _wait_for(self, is_true: Callable[[], bool], timeout: Optional[float]) -> None:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        woken = threading.Event()
        with self._follower.waking(lambda: woken.set() if is_true() else None):
            # A follower without a thread advances only when its state is read.
            while not (woken.is_set() or is_true()) and (left := deadline - time.monotonic()) > 0:
                woken.wait(min(left, POLL_INTERVAL))

    async def _wait_for_async(self, is_true: Callable[[], bool], timeout: Optional[float]) -> None:
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()

        def wake() -> None:
            if is_true():
                # The loop may have been closed.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(woken.set)

        with self._follower.waking(wake), contextlib.suppress(asyncio.TimeoutError):
            if not is_true():
                await asyncio.wait_for(woken.wait(), timeout)


def _is_rejection(error: Optional[Exception]) -> bool:
    """Returns whether the error needs a correction, so that waiting is pointless."""
    if isinstance(error, KengerKitError):
        return not isinstance(error, ServerError) and error.code not in NOTHING_DONE
    return isinstance(error, TrustError)
