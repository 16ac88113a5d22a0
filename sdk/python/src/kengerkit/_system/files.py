"""Files that only this user can read and write."""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import Optional

#: What `tempfile` tries before the working directory.
TEMPORARY_VARIABLES = ("TMPDIR", "TEMP", "TMP")
TEMPORARY_DIRECTORIES = ("/tmp", "/var/tmp", "/usr/tmp")


def _working_directory() -> Optional[Path]:
    with contextlib.suppress(OSError):
        return Path.cwd()
    return None


#: `tempfile` remembers its choice, and a daemon then changes its working directory.
_first_working_directory = _working_directory()


def temporary_directory() -> Optional[Path]:
    """Not for the SDK's threads: `tempfile` takes a lock, which a concurrent fork would inherit and wait for."""
    with contextlib.suppress(OSError):
        return Path(tempfile.gettempdir())
    return None


def is_last_resort(directory: Path) -> bool:
    """Returns whether `tempfile` has chosen the working directory, because no temporary one is writable."""
    named = filter(None, (*map(os.getenv, TEMPORARY_VARIABLES), *TEMPORARY_DIRECTORIES))
    is_named = any(directory == Path(os.path.abspath(name)) for name in named)
    return not is_named and directory in (_first_working_directory, _working_directory())


def private_folder(parent: Optional[Path]) -> Path:
    """Returns the SDK's folder in `parent`. Creates it if necessary."""
    if parent is None:
        raise FileNotFoundError("no temporary directory is writable")

    folder = parent / f"kengerkit-{os.getuid()}"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not is_private(folder.lstat()) or folder.is_symlink():
        raise PermissionError(f"{folder} belongs to another user, or others have access to it")
    return folder


def is_private(status: os.stat_result) -> bool:
    return status.st_uid == os.getuid() and not status.st_mode & 0o077


def open_private(path: str, flags: int) -> int:
    """An opener for `open`. It follows no link, and does not wait for the other end of a pipe."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
