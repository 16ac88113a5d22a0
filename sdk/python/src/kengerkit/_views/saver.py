"""Saves the state of a view in a separate thread, so that a slow disk delays neither requests nor updates."""

import contextlib
import logging
import os
import threading
import time
from functools import partial
from pathlib import Path
from typing import Any, Generic, Optional

from .._process import exits
from .._process.forks import new_thread
from .._process.greenlets import call_blocking
from . import cache_file
from .cache import Cache
from .cache_file import Stored
from .snapshot import Snapshot, State, Subject

log = logging.getLogger("kengerkit")

#: Minimum number of seconds between two looks at the file.
PAUSE_MIN = 0.2
#: All processes together rewrite a file at this rate at most: about every 5 seconds with 10,000 nodes.
BYTES_PER_SECOND = 150_000
#: Seconds between two looks for the file while there is nothing to save, as during an outage.
LOOK_INTERVAL = 5.0
#: Seconds before a failed write is retried.
RETRY_AFTER = 5.0
#: A file with a later revision is replaced if no process has confirmed it for this many seconds. The registry has then
#: gone back in time, as when its machine was restored from an image.
ABANDONED_AFTER = 60.0
#: Seconds between two searches for expired files.
CLEANUP_INTERVAL = 3_600.0


class Saver(Generic[State]):
    """Belongs to one process. Of several states that wait, it writes only the last."""

    def __init__(self, cache: Cache, subject: Subject[State]) -> None:
        self._cache = cache
        self._subject = subject
        self._pid = os.getpid()
        #: With the name of its file.
        self._latest: Optional[tuple[str, Snapshot[State]]] = None
        self._path: Optional[Path] = None
        self._has_work = threading.Event()
        self._is_urgent = threading.Event()
        self._is_stopped = False
        self._has_warned = False
        self._next_cleanup = 0.0
        self._thread = new_thread("kengerkit-cache", self._run)

    def start(self) -> None:
        if self._cache.is_on:
            self._thread.start()
            exits.await_at_exit(self._thread, self.stop)

    def save(self, name: str, snapshot: Snapshot[State]) -> None:
        self._latest = name, snapshot
        self._has_work.set()

    def save_now(self, name: str, snapshot: Snapshot[State]) -> None:
        """For a master, which serves no requests and may start no thread. Its workers report errors."""
        self._latest = name, snapshot
        with contextlib.suppress(OSError):
            self._save(is_urgent=True)

    def flush(self) -> None:
        """Lifts the rate limit once, because no further change may follow."""
        self._is_urgent.set()
        self._has_work.set()

    def discard(self) -> None:
        """Forgets a state that the user may no longer read."""
        self._latest = None

    def stop(self) -> None:
        """The thread ends after a last write."""
        self._is_stopped = True
        self.flush()

    def _run(self) -> None:
        # A greenlet survives a fork.
        while self._wait_for_work():
            self._has_work.clear()
            is_urgent = self._is_urgent.is_set()
            self._is_urgent.clear()
            is_last = self._is_stopped

            try:
                delay = call_blocking(partial(self._save, is_urgent or is_last))
            except BlockingIOError:
                # The other writer may have an older state.
                time.sleep(PAUSE_MIN)
                (self.flush if is_urgent else self._has_work.set)()
                continue
            except OSError as error:
                self._warn(error)
                delay = RETRY_AFTER

            if is_last:
                break
            if delay:
                self._has_work.set()
            self._is_urgent.wait(max(delay, PAUSE_MIN))
        exits.forget(self._thread)

    def _wait_for_work(self) -> bool:
        """Returns False in a child. A file that has disappeared is work: logind empties /dev/shm at a logout."""
        while not self._has_work.wait(LOOK_INTERVAL) and os.getpid() == self._pid:
            if self._latest and self._path and not os.path.exists(self._path):
                break
        return os.getpid() == self._pid

    def _save(self, is_urgent: bool) -> float:
        """Returns the seconds until the file may be rewritten, or 0 if nothing is left to do."""
        if (latest := self._latest) is None:
            return 0
        name, snapshot = latest
        path = self._path = self._cache.folder() / name
        if time.monotonic() >= self._next_cleanup:
            self._next_cleanup = time.monotonic() + CLEANUP_INTERVAL
            self._cache.delete_expired()

        with cache_file.lock(path):
            stored = cache_file.read(path)
            if stored and _has_state(stored, snapshot):
                cache_file.confirm(path, max(stored.current_at, snapshot.current_at))
            elif stored is None or _is_outdated(stored, snapshot):
                if stored and not is_urgent and (delay := _time_to_rewrite(stored)):
                    return delay
                self._write(path, snapshot)
        return 0

    def _write(self, path: Path, snapshot: Snapshot[State]) -> None:
        cache_file.write(path, self._subject, snapshot)
        if self._latest is None:
            # The token was rejected meanwhile.
            self._cache.delete(path.name)

    def _warn(self, error: OSError) -> None:
        if not self._has_warned:
            remedy = "set KENGER_CACHE_DIR to another folder, or to off"
            log.warning("cannot save %s for an outage of the registry: %s; %s", self._subject.name, error, remedy)
        self._has_warned = True


def _has_state(stored: Stored, snapshot: Snapshot[Any]) -> bool:
    return stored.cluster == snapshot.cluster and snapshot.first_revision <= stored.revision <= snapshot.revision


def _is_outdated(stored: Stored, snapshot: Snapshot[Any]) -> bool:
    if stored.cluster != snapshot.cluster:
        return stored.current_at < snapshot.current_at
    return stored.revision < snapshot.revision or stored.current_at + ABANDONED_AFTER < snapshot.current_at


def _time_to_rewrite(stored: Stored) -> float:
    interval = max(len(stored.lines) / BYTES_PER_SECOND, PAUSE_MIN)
    return max(interval - abs(time.time() - stored.written_at), 0)
