"""The state that a view uses until the feed has delivered the current one, and how long it waits for that."""

import contextlib
import logging
import threading
import time
from typing import Generic, Optional

from . import cache_file
from .cache import Cache, is_expired
from .feed import Feed
from .snapshot import Snapshot, Source, State, Subject
from .waits import LOOKUP_ALLOWANCE, OVERRUN_MIN, PATIENCE, PATIENCE_IN_OUTAGE

log = logging.getLogger("kengerkit")


class Fallback(Generic[State]):
    """Keeps the newest of three states: that of the parent process, the saved one, and a member's stale one."""

    def __init__(self, subject: Subject[State], feed: Feed, cache: Cache) -> None:
        self.newest: Optional[Snapshot[State]] = None
        #: Whether the view uses it.
        self.is_accepted = False
        #: Whether the view was in use in a parent process, so that no error may empty it.
        self.is_inherited = False
        self.has_asked_members = False
        self.has_member_state = False
        #: Why the token was rejected. It is set before an inherited state is accepted, so that a reader finds both.
        self.denial: Optional[Exception] = None
        self._subject = subject
        self._feed = feed
        self._cache = cache
        self._started_at = time.monotonic()
        self._first_asked_at: Optional[float] = None
        self._has_asked_in_time = False
        self._knows_outage: Optional[bool] = None
        self._has_warned = False
        # A signal handler may read the view.
        self._lock = threading.RLock()

    def renewed(self, current: Optional[Snapshot[State]]) -> "Fallback[State]":
        """Returns the fallback of a new process, which inherits the state that was in use."""
        fallback = Fallback(self._subject, self._feed, self._cache)
        fallback.newest = current or self.newest
        fallback.is_inherited = current is not None or self.is_accepted or self.is_inherited
        return fallback

    def waited(self) -> float:
        return time.monotonic() - self._started_at

    def patience_left(self) -> float:
        return (PATIENCE_IN_OUTAGE if self._is_outage() else PATIENCE) - self.waited()

    def is_due(self, has_failed: bool) -> bool:
        """Returns whether the view has waited long enough. `has_failed`: the feed has failed with all members."""
        if self._is_outage():
            return self.patience_left() <= 0 or (has_failed and self.has_asked_members)
        return self.has_waited_in_vain()

    def has_waited_in_vain(self) -> bool:
        """Time alone shows no outage: a name server may be slow, and greenlets do not run while a program loads."""
        if self._has_asked_in_time:
            return self.waited() >= PATIENCE
        return time.monotonic() - (self._first_asked_at or self._started_at) >= PATIENCE + LOOKUP_ALLOWANCE

    def load_file(self) -> None:
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError, StopIteration):
            stored = cache_file.read(self._cache.folder() / self._cache.file_name(self._subject.key))
            known = self.newest
            if stored and not (known and known.cluster == stored.cluster and known.revision >= stored.revision):
                self._offer(stored.parse(self._subject))

    def ask_members(self, timeout: float, deadline: float) -> Optional[Snapshot[State]]:
        """Fetches one snapshot from a member that may have no leader, and returns it if it is worth saving.

        Errors are left for the feed to report.
        """
        self._first_asked_at = self._first_asked_at or time.monotonic()
        try:
            event, age = self._feed.fetch(timeout, deadline, is_stale=True)
            # A member that has only just joined has no state yet.
            if revision := int(event["revision"]):
                state = self._subject.apply(None, event)
                current_at = 0 if age is None else time.time() - age
                self._offer(Snapshot(state, Source.MEMBER, event["cluster_id"], revision, revision, current_at))
                self.has_member_state = True
        except Exception as error:
            log.debug("no member has sent a stale state of %s: %s", self._subject.name, error)
        self._has_asked_in_time |= time.monotonic() < deadline + OVERRUN_MIN
        self.has_asked_members = True

        newest = self.newest
        return newest if newest and newest.source is Source.MEMBER and not is_expired(newest.current_at) else None

    def deny(self, error: Exception) -> None:
        """The token was rejected. Only a view that is in use keeps its state, as it does after any error."""
        with self._lock:
            self.denial = error
            self.is_accepted |= self.is_inherited
            if not self.is_accepted:
                self.newest = None

    def warn(self, reason: object) -> None:
        """Says once that the program uses a state that may be old."""
        with self._lock:
            snapshot = None if self._has_warned else self.newest
            self._has_warned |= snapshot is not None
        if snapshot:
            seconds = max(time.time() - snapshot.current_at, 0)
            age = f"which is {seconds:.0f} s old" if snapshot.current_at else "whose age is unknown"
            log.warning("the watch of %s uses %s, %s: %s", self._subject.name, snapshot.source.value, age, reason)

    def _is_outage(self) -> bool:
        if self._knows_outage is None:
            self._knows_outage = self._cache.knows_outage()
        return self._knows_outage

    def _offer(self, snapshot: Snapshot[State]) -> None:
        with self._lock:
            if self.denial is None and (self.newest is None or snapshot.is_newer_than(self.newest)):
                self.newest = snapshot
