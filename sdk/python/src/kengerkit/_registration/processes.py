"""The processes of one machine that serve the same address, such as the workers of gunicorn.

The first of them sends the heartbeats, and only the end of the last one ends the registration. They know each other
through a small file, which each process reads about once a second.
"""

import contextlib
import enum
import hashlib
import json
import logging
import multiprocessing
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Callable, Optional, TypeVar

from .._process.servers import is_gunicorn_worker
from .._system.files import open_private, private_folder, temporary_directory

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

log = logging.getLogger("kengerkit")


class State(str, enum.Enum):
    SERVES = "serves"
    #: The process got a signal or `stop`, and serves until the registration has ended.
    ENDS = "ends"
    LEFT = "left"


#: Start times (process ids are used again) and states by process id. Processes stay in the table until they have ended.
Table = dict[int, tuple[int, State]]
T = TypeVar("T")


class Processes:
    """The table of processes that serve `address`, as this process sees it."""

    def __init__(self, address: str) -> None:
        self._name = hashlib.sha256(address.encode()).hexdigest()[:32]
        self._pid = os.getpid()
        self._directory = temporary_directory()
        self._is_shared = True

    def is_first(self) -> bool:
        """Joins if this process has not joined yet, and returns whether it is the one that sends heartbeats.

        A process does not join if its parent has joined. The reloader of Flask, for example, runs the program in two
        processes, and the first one ends the second one. A child that has joined before its parent keeps its place.
        """

        def join(table: Table) -> bool:
            if table.get(self._pid, (0, State.LEFT))[1] is State.LEFT:
                # In an upgrade, the old master of gunicorn starts the new one.
                parent = os.getppid()
                if parent in table and os.getenv("GUNICORN_PID") != str(parent):
                    return False

                # At the end, also if this process has been in the table before.
                table.pop(self._pid, None)
                table[self._pid] = (_start_time(self._pid) or 0, State.SERVES)
            return next(pid for pid, (_, state) in table.items() if state is not State.LEFT) == self._pid

        return self._update(join)

    def has_joined(self) -> bool:
        return self._pid in self._update(dict)

    def has_parent(self) -> bool:
        """Returns whether the process that has started this one through `multiprocessing` has joined."""
        parent = multiprocessing.parent_process()
        return parent is not None and parent.pid in self.other_pids()

    def change(self, state: State) -> None:
        """Changes the state of this process, if it has joined."""

        def change(table: Table) -> None:
            if self._pid in table:
                table[self._pid] = (table[self._pid][0], state)

        self._update(change)

    def move(self) -> None:
        """Leaves for another address. No entry stays, because it would keep the children from joining."""
        self._update(lambda table: table.pop(self._pid, None))
        self._mark("moved")

    def has_moved(self, within: float) -> bool:
        """Returns whether a process has left for another address in the last seconds."""
        return self._was_marked("moved", within)

    def give_up(self) -> None:
        """Leaves without a deregistration, so that neither workers nor their master wait for the registry again."""
        self.change(State.LEFT)
        self._mark("given-up")

    def was_given_up(self, within: float) -> bool:
        """Returns whether a process has given up in the last seconds. The table forgets those that have ended."""
        return self._was_marked("given-up", within)

    def _mark(self, event: str) -> None:
        if fcntl is not None:
            with contextlib.suppress(OSError):
                self._marker(event).touch()

    def _was_marked(self, event: str, within: float) -> bool:
        if fcntl is not None:
            with contextlib.suppress(OSError):
                return 0 <= time.time() - self._marker(event).stat().st_mtime < within
        return False

    def _marker(self, event: str) -> Path:
        return private_folder(self._directory) / f"{self._name}.{event}"

    def others(self) -> set[State]:
        """Returns the states of the other processes that have not left."""

        def others(table: Table) -> set[State]:
            return {state for pid, (_, state) in table.items() if pid != self._pid} - {State.LEFT}

        return self._update(others)

    def other_pids(self) -> list[int]:
        """Returns the other processes that serve."""
        table = self._update(dict)
        return [pid for pid, (_, state) in table.items() if pid != self._pid and state is State.SERVES]

    def is_being_replaced(self) -> bool:
        """Returns whether gunicorn has started a worker that does not serve yet, as it does for a reload."""
        known = set(self._update(dict))
        if not is_gunicorn_worker() or os.getppid() in known:
            return False
        new = _children(os.getppid()) - known
        workers = [
            pid for pid in new if _start_time(pid) is not None and _command_line(pid) == _command_line(self._pid)
        ]
        return self._is_shared and bool(workers)

    def _update(self, change: Callable[[Table], T]) -> T:
        """Applies `change` to the table in the file. While there is no file, this process is alone."""
        if fcntl is None:
            return change({})
        try:
            with open(private_folder(self._directory) / self._name, "r+", encoding="utf-8", opener=_open) as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                try:
                    stored = file.read()
                    table = _parse(stored)
                    result = change(table)
                    changed = json.dumps(table)
                    if changed != stored:
                        file.seek(0)
                        file.write(changed)
                        file.truncate()
                        file.flush()
                finally:
                    # A process that was forked meanwhile has the same open file, and would keep the lock.
                    fcntl.flock(file, fcntl.LOCK_UN)
            self._is_shared = True
            return result
        except OSError as error:
            if self._is_shared:
                log.warning("workers cannot share one registration now, each one has its own: %s", error)
            self._is_shared = False
            return change({})


def _open(path: str, flags: int) -> int:
    return open_private(path, flags | os.O_CREAT)


def _parse(text: str) -> Table:
    try:
        stored = {int(pid): (int(started), State(state)) for pid, (started, state) in json.loads(text).items()}
    except (ValueError, TypeError, AttributeError):
        # New, or left incomplete by a full disk. Each process joins again at its next look.
        return {}
    return {pid: entry for pid, entry in stored.items() if _start_time(pid) == entry[0]}


def _start_time(pid: int) -> Optional[int]:
    """Returns the start time in ticks since the boot, 0 where it is unknown, or None if the process has ended."""
    if sys.platform != "linux":
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return None
        except PermissionError:
            pass
        return 0
    try:
        # The name of the program, in parentheses, can contain spaces.
        state, *fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return None if state in "ZX" else int(fields[18])


def process_tree() -> Iterator[int]:
    """Yields this process, and then its descendants."""
    pending = [os.getpid()]
    while pending:
        pid = pending.pop()
        yield pid
        pending.extend(_children(pid))


def _children(pid: int) -> "set[int]":
    children: set[int] = set()
    # The process may end at any moment, and so may each of its threads.
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").glob("*/children"):
            with contextlib.suppress(OSError):
                children.update(map(int, thread.read_text().split()))
    return children


def _command_line(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""
