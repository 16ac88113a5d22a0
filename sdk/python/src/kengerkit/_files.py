"""Files that only this user can read and write."""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import Optional


def temporary_directory() -> Optional[Path]:
    """Not for the SDK's threads: `tempfile` takes a lock, which a concurrent fork would inherit and wait for."""
    with contextlib.suppress(OSError):
        return Path(tempfile.gettempdir())
    return None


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
