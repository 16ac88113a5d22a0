"""What all live views offer: waiting, iteration and callbacks, for threads and for asyncio."""

import asyncio
import contextlib
import inspect
import weakref
from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Any, Callable, Generic, NoReturn, Optional, TypeVar

from .._process.log_locks import deferred_logging, is_called_by_sdk, may_hold_log_lock
from .cache import OFF, Cache
from .feed import Feed
from .follower import Follower
from .replica import Replica
from .snapshot import State, Subject
from .waits import LOOKUP_ALLOWANCE, PATIENCE

Update = TypeVar("Update")
Self = TypeVar("Self", bound="Watch[Any, Any]")


class Watch(Generic[State, Update]):
    """A live view. It follows the registry until it is closed or, if it has no callback, garbage collected.

    `compare` returns what users are told about a new state, or None if nothing has changed for them.
    """

    def __init__(
        self,
        subject: Subject[State],
        feed: Feed,
        cache: Optional[Cache],
        timeout: Optional[float],
        compare: Callable[[Optional[State], State], Optional[Update]],
        on_change: Optional[Callable[[Update], object]],
    ) -> None:
        if on_change is not None and (not callable(on_change) or inspect.iscoroutinefunction(on_change)):
            raise TypeError(f"on_change must be a plain function, not {on_change!r}; with asyncio, use `async for`")

        def notify(previous: Optional[State], state: State) -> None:
            if on_change is not None and (update := compare(previous, state)) is not None:
                on_change(update)

        cache = cache or Cache(lambda: subject.key, OFF)
        cache.locate()
        self._timeout = timeout
        self._compare = compare
        self._replica = Replica(subject, feed, cache, None if on_change is None else notify)
        self._follower = Follower(self._replica)
        if on_change is None:
            weakref.finalize(self, self._follower.close)
        self._follower.start()

    @property
    def error(self) -> Optional[Exception]:
        """Why the view may be outdated, while no member sends the feed."""
        return self._replica.error

    def wait(self: Self, timeout: Optional[float] = None, *, allow_stale: bool = True) -> Self:
        """Waits for the current state, and returns this view.

        If the registry is down, it falls back on an older state after `timeout`, or else within 5 seconds; a slow
        name server can make that 12. `error` then says why. Without such a state, or without `allow_stale`, it waits
        for the client's timeout by default.

        Raises TimeoutError, or the error of a rejected request. The view keeps trying.
        """
        insists = timeout is not None or not allow_stale
        for limit in self._limits(timeout, allow_stale):
            self._follower.wait_for(partial(self._is_settled, timeout, allow_stale), limit, insists)
        self._end_wait(allow_stale)
        return self

    async def wait_async(self: Self, timeout: Optional[float] = None, *, allow_stale: bool = True) -> Self:
        """As `wait`, without blocking the event loop."""
        insists = timeout is not None or not allow_stale
        for limit in self._limits(timeout, allow_stale):
            await self._wait_for_async(partial(self._is_settled, timeout, allow_stale), limit, insists)
        self._end_wait(allow_stale)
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
            self._follower.wait_for(partial(self._has_news, seen), None)
            if self._replica.is_closed:
                return
            previous, seen = seen, self._loaded()
            if (update := self._compare(previous, seen)) is not None:
                yield update

    async def __aiter__(self) -> AsyncIterator[Update]:
        seen: Optional[State] = None
        while True:
            await self._wait_for_async(partial(self._has_news, seen), None)
            if self._replica.is_closed:
                return
            previous, seen = seen, self._loaded()
            if (update := self._compare(previous, seen)) is not None:
                yield update

    def _read(self) -> Optional[State]:
        """Returns the state for a read, which waits for the first one. Only inside the SDK's logging it may be None."""
        self._follower.advance()
        if (state := self._replica.accepted_state()) is not None:
            return state
        if is_called_by_sdk():
            return self._replica.known_state()

        has_log_lock = may_hold_log_lock()
        with deferred_logging() if has_log_lock else contextlib.nullcontext():
            if (state := self._follower.delay_read(self._limits(None, allow_stale=True), has_log_lock)) is not None:
                return state
            self._replica.fall_back()
        return self._loaded()

    def _limits(self, timeout: Optional[float], allow_stale: bool) -> Iterator[Optional[float]]:
        """Yields the seconds of each stage of a wait. A short client timeout is no reason to use an old state."""
        yield self._timeout if timeout is None else timeout
        if timeout is None and allow_stale and self._replica.fallback.newest:
            yield PATIENCE + LOOKUP_ALLOWANCE

    def _end_wait(self, allow_stale: bool) -> None:
        if allow_stale:
            self._replica.fall_back()
            self._loaded()
        elif not self._replica.is_current:
            self._raise_reason()

    def _loaded(self) -> State:
        if (state := self._replica.accepted_state()) is None:
            self._raise_reason()
        return state

    def _raise_reason(self) -> NoReturn:
        if rejection := self._replica.rejection:
            raise rejection.with_traceback(None)
        error = self.error
        reason = "the watch is closed" if self._replica.is_closed else error or "no member has responded"
        raise TimeoutError(f"cannot load {self._replica.subject.name}: {reason}") from error

    def _is_settled(self, timeout: Optional[float], allow_stale: bool) -> bool:
        replica = self._replica
        # A caller's timeout also applies if the view has fallen back before the call.
        if allow_stale and (timeout is None or replica.current):
            return replica.is_settled
        return replica.is_closed or replica.is_current or replica.rejection is not None

    def _has_news(self, seen: Optional[State]) -> bool:
        replica = self._replica
        # In a forked child, the state is None again for a moment.
        return replica.is_settled and (replica.is_closed or seen is None or replica.accepted_state() is not seen)

    async def _wait_for_async(
        self, is_true: Callable[[], bool], timeout: Optional[float], insists: bool = False
    ) -> None:
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()

        def wake() -> None:
            if is_true():
                # The loop may have been closed.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(woken.set)

        with self._replica.waking(wake, insists=insists), contextlib.suppress(asyncio.TimeoutError):
            self._follower.advance()
            if not is_true():
                await asyncio.wait_for(woken.wait(), timeout)
