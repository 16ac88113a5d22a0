"""What a view knows: its state, whether that is current, and who must learn of a change. Starts no thread."""

import contextlib
import logging
import math
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Callable, Generic, Optional

import requests

from .._transport.failures import is_denial, is_rejection
from .cache import Cache
from .fallback import Fallback
from .feed import Feed, Json, OtherClusterError
from .first_read import refill_budget
from .snapshot import Snapshot, Source, State, Subject
from .waits import PATIENCE

log = logging.getLogger("kengerkit")

NO_RESPONSE = "no member with a leader has responded yet"


class Replica(Generic[State]):
    """Replaces its state after each event and never changes it in place, so that readers need no lock.

    `on_change` gets the previous and the new state.
    """

    def __init__(
        self,
        subject: Subject[State],
        feed: Feed,
        cache: Cache,
        on_change: Optional[Callable[[Optional[State], State], None]],
    ) -> None:
        self.subject = subject
        self.feed = feed
        self.cache = cache
        self.on_change = on_change
        self.is_closed = False
        #: The last state from the feed. It replaces the fallback for good.
        self.current: Optional[Snapshot[State]] = None
        self.fallback = Fallback(subject, feed, cache)
        #: Why the last stream has ended, until the next one delivers.
        self.failure: Optional[Exception] = None
        self._failing_since = math.inf
        #: The last state that the callback was given.
        self._published: Optional[State] = None
        #: While the callback runs: its thread, and the state that it was given before.
        self._unfinished: Optional[tuple[int, Optional[State]]] = None
        self._publishing = threading.RLock()
        #: Each with whether it keeps the view from falling back.
        self._wakers: dict[Callable[[], None], bool] = {}

    def accepted_state(self) -> Optional[State]:
        """Returns None while it is worth waiting for the current state, or if there is none to fall back on."""
        # In this order, because `receive` drops the fallback after it has set the current state.
        fallback = self.fallback
        is_accepted = fallback.is_accepted or (fallback.is_inherited and self.is_closed)
        snapshot = self.current or (fallback.newest if is_accepted else None)
        return snapshot.state if snapshot else None

    def immediate_state(self) -> Optional[State]:
        """The same for a caller that must not wait. A forked process takes its parent's state meanwhile."""
        state = self.accepted_state()
        return self.known_state() if state is None and self.fallback.is_inherited else state

    def known_state(self) -> Optional[State]:
        """Any state, also one that is not accepted yet."""
        fallback = self.fallback
        snapshot = self.current or fallback.newest
        return snapshot.state if snapshot else None

    @property
    def is_settled(self) -> bool:
        """Whether a wait for the first state is over."""
        return self.is_closed or self.accepted_state() is not None or self.rejection is not None

    @property
    def is_current(self) -> bool:
        return self.current is not None and self.failure is None

    @property
    def error(self) -> Optional[Exception]:
        if self.failure is None and self.fallback.is_accepted and self.current is None:
            return self.fallback.denial or TimeoutError(NO_RESPONSE)
        return self.failure

    @property
    def rejection(self) -> Optional[Exception]:
        """The failure, if it needs a correction, so that waiting is pointless."""
        failure = self.failure
        # A fallback shows that address and pin are right. A 404 then comes from a proxy that has lost the registry.
        return failure if is_denial(failure) or (is_rejection(failure) and not self.fallback.newest) else None

    def file_name(self) -> str:
        """Changes with the token. A stream keeps the rights of the token that has opened it, and so its file."""
        return self.cache.file_name(self.subject.key)

    @contextlib.contextmanager
    def waking(self, wake: Callable[[], None], *, insists: bool = False) -> Iterator[None]:
        """Calls `wake`, in any thread, whenever the state, the failure or `is_closed` changes.

        While a caller `insists`, the view does not fall back automatically.
        """
        self._wakers[wake] = insists
        try:
            yield
        finally:
            self._wakers.pop(wake, None)

    def close(self) -> None:
        self.is_closed = True
        self._wake()

    def detach(self) -> None:
        """In a forked process: forgets the parent's threads, which may have held the locks."""
        self._wakers.clear()
        unfinished, self._unfinished = self._unfinished, None
        # Only a callback that has forked continues in the child.
        if unfinished and unfinished[0] != threading.get_ident():
            self._published = unfinished[1]
        self._renew_locks()
        self.feed.detach()

    def start_over(self) -> None:
        """Makes an inherited state the fallback, because other workers may have saved a newer one."""
        # A monkey patch may have replaced their type.
        self._renew_locks()
        self.current = self.failure = None
        self._failing_since = math.inf

    def receive(self, name: str, event: Json) -> Snapshot[State]:
        previous = self.current
        revision = int(event["revision"])
        if previous is None or name == "snapshot":
            state = self.subject.apply(None, event)
            current = Snapshot(state, Source.FEED, event["cluster_id"], revision, revision, time.time())
        elif name == "change":
            state = self.subject.apply(previous.state, event)
            current = Snapshot(state, Source.FEED, previous.cluster, revision, revision, time.time())
        else:
            current = replace(previous, revision=self.feed.revision, current_at=time.time())

        if previous is None or self.failure:
            self.cache.end_outage()
            refill_budget(self.feed.registry)
        if self.failure:
            log.info("the watch of %s is connected again", self.subject.name)
        self.current = current
        self.failure = None
        self._failing_since = math.inf

        if previous is None:
            # Frees the memory of its state.
            self.fallback = Fallback(self.subject, self.feed, self.cache)
        return current

    def fail(self, error: Exception, file_name: str) -> None:
        self._failing_since = min(self._failing_since, time.monotonic())
        if is_denial(error):
            self.fallback.deny(error)
            self.cache.delete(file_name)
        elif self.current is None:
            self.fallback.load_file()
        elif isinstance(error, OtherClusterError):
            # A new view would follow that cluster, as in a test suite that starts a new registry.
            self.cache.end_outage()
        elif time.monotonic() - self._failing_since >= PATIENCE:
            self.cache.note_outage(PATIENCE)

        # The warning about a fallback has the error.
        has_fallback = self.current is None and self.fallback.newest and not is_denial(error)
        level = logging.DEBUG if self.failure or self.is_closed or has_fallback else logging.WARNING
        holds = "keeps its last state" if self.current or self.fallback.newest else "has no state yet"
        log.log(level, "the watch of %s is reconnecting and %s: %s", self.subject.name, holds, error)
        self.failure = error

    def review_fallback(self) -> bool:
        """Called while the feed is late. Falls back if that is due, and returns whether it is."""
        fallback = self.fallback
        if self.current or self.rejection:
            return True

        is_due = fallback.is_due(has_failed=self.failure is not None) and not any(self._wakers.copy().values())
        if fallback.has_waited_in_vain() and not self.feed.has_opened:
            self.cache.note_outage(PATIENCE)

        # A program that relies on its callback serves with its defaults meanwhile.
        is_urgent = self.on_change and not self._wakers and isinstance(self.failure, requests.ConnectionError)
        if is_due or is_urgent:
            self.fall_back()
        return is_due

    def fall_back(self) -> None:
        """Stops waiting for the current state, if there is another one."""
        fallback = self.fallback
        if self.current is None and not self.is_closed:
            fallback.load_file()
            if fallback.newest:
                fallback.warn(self.failure or fallback.denial or NO_RESPONSE)
                fallback.is_accepted = True

    def publish(self) -> None:
        """Wakes the waits after any change. The callback runs in one thread at a time, and never goes back."""
        with self._publishing:
            self._wake()
            if self.on_change is None or self.is_closed:
                return
            state = self.accepted_state()
            if state is None or state is self._published:
                return

            self._unfinished = threading.get_ident(), self._published
            previous, self._published = self._published, state
            try:
                self.on_change(previous, state)
            except Exception:
                log.exception("the callback of the watch of %s failed", self.subject.name)
            self._unfinished = None

    def _renew_locks(self) -> None:
        self._publishing = threading.RLock()
        self.fallback = self.fallback.renewed(self.current)

    def _wake(self) -> None:
        for wake in self._wakers.copy():
            wake()
