"""The file with the state of one view.

It has lines of JSON: a header, then lists of rows, and finally the CRC-32 of all that. Its modification time says when
the state was last known to be current. It is replaced by a rename, without a sync: the checksum reveals a power cut.
"""

import contextlib
import itertools
import json
import os
import sys
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple, Optional

from .._system.files import is_private, open_private
from .cache import is_expired
from .feed import EVENT_BYTES_MAX
from .snapshot import Snapshot, Source, State, Subject

if sys.platform != "win32":
    import fcntl

FORMAT = 1
#: `json` holds the GIL for a whole line. This many nodes take it about 0.2 ms.
ROWS_PER_LINE = 100

#: The locks that threads hold, by process and file. `lockf` excludes only other processes.
_locks: dict[tuple[int, Path], object] = {}


class Stored(NamedTuple):
    """A valid file, whose rows are not parsed yet."""

    cluster: str
    revision: int
    written_at: float
    current_at: float
    lines: bytes

    def parse(self, subject: Subject[State]) -> Snapshot[State]:
        state = subject.from_rows(row for line in self.lines.splitlines() for row in json.loads(line))
        return Snapshot(state, Source.FILE, self.cluster, self.revision, self.revision, self.current_at)


def read(path: Path) -> Optional[Stored]:
    """Returns None if the file is missing, expired, corrupt, not private, or was written under another name."""
    with (
        contextlib.suppress(OSError, ValueError, LookupError, TypeError),
        open(path, "rb", opener=open_private) as file,
    ):
        status = os.fstat(file.fileno())
        if not is_private(status) or is_expired(status.st_mtime) or status.st_size > EVENT_BYTES_MAX:
            return None

        content, newline, checksum = file.read(status.st_size).rpartition(b"\n")
        if int(checksum) != zlib.crc32(newline, zlib.crc32(content)):
            return None

        first_line, _, lines = content.partition(b"\n")
        header = json.loads(first_line)
        if header["format"] == FORMAT and header["name"] == path.name:
            return Stored(header["cluster"], header["revision"], header["written_at"], status.st_mtime, lines)
    return None


def write(path: Path, subject: Subject[State], snapshot: Snapshot[State]) -> None:
    """Replaces the file, or raises OSError and leaves it as it was. The caller must hold its `lock`."""
    header = {
        "format": FORMAT,
        "name": path.name,
        "subject": subject.key,
        "cluster": snapshot.cluster,
        "revision": snapshot.revision,
        "written_at": time.time(),
    }
    content = bytearray(_line(header))
    rows = subject.to_rows(snapshot.state)
    while batch := list(itertools.islice(rows, ROWS_PER_LINE)):
        content += _line(batch)
        # Lets the threads of requests run.
        time.sleep(0)
    content += b"%d" % zlib.crc32(content)

    temporary = path.with_suffix(".new")
    try:
        temporary.unlink(missing_ok=True)
        # A forked process could flush a buffer again.
        with open(temporary, "xb", buffering=0, opener=open_private) as file:
            while content:
                del content[: file.write(content)]
        confirm(temporary, snapshot.current_at)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def confirm(path: Path, current_at: float) -> None:
    os.utime(path, (current_at, current_at))


@contextlib.contextmanager
def lock(path: Path) -> Iterator[None]:
    """Raises BlockingIOError if another thread or process holds the lock. Unlike `flock`, no fork inherits it."""
    key = os.getpid(), path
    claim = object()
    if _locks.setdefault(key, claim) is not claim:
        raise BlockingIOError
    try:
        # Truncating the file keeps it from expiring.
        with open(path.with_suffix(".lock"), "wb", opener=open_private) as file:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
    finally:
        del _locks[key]


def _line(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode() + b"\n"
