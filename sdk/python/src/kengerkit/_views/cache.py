"""The folder in which the processes of a user share what they know about a registry."""

import contextlib
import functools
import hashlib
import logging
import math
import os
import time
from pathlib import Path
from typing import Callable, Optional

from .._system.files import is_last_resort, private_folder, temporary_directory
from .._system.settings import trim, variable
from .._transport.credentials import FilePath
from .waits import OUTAGE_KNOWN_FOR

log = logging.getLogger("kengerkit")

OFF = "off"
#: What people write to turn saving off or on. YAML turns `off` into `false`. None of them is meant as a folder.
OFF_WORDS = (OFF, "false", "0", "no", "none", "null", "disable", "disabled")
ON_WORDS = ("on", "true", "1", "yes", "default", "memory")
#: A file that was last known to be current this many seconds ago is ignored, and deleted.
AGE_MAX = 86_400
#: The SDK's other files in the folder have other names.
PREFIX = "view-"
#: A file system in memory. It outlives a process, but neither its container nor a reboot.
MEMORY = Path("/dev/shm")

#: The time of each scope's outage file. It also works without a usable folder.
_outages: dict[str, float] = {}
#: When a view of this process has last reached each scope's registry, as a value of `time.monotonic`.
_reached_at: dict[str, float] = {}


class Cache:
    """`identify` describes the registry and the credentials, which may change with each call.

    With `has_secrets`, the files reach a disk only in a folder that the user has named.
    """

    def __init__(
        self, identify: Callable[[], str], directory: Optional[FilePath] = None, *, has_secrets: bool = False
    ) -> None:
        settings = ("" if directory is None else trim(os.fspath(directory)), variable("KENGER_CACHE_DIR"))
        chosen = next((setting for setting in settings if setting and _word(setting) not in ON_WORDS), "")
        # systemd separates several directories by colons.
        of_systemd = (variable("CACHE_DIRECTORY") or "").partition(":")[0]

        self._identify = identify
        self._has_secrets = has_secrets
        #: On Windows, the mode of a file does not make it private.
        self.is_on = _word(chosen) not in OFF_WORDS and os.name == "posix"
        self._named = _absolute(chosen) if self.is_on else None
        self._of_systemd = _absolute(of_systemd)
        self._parent = self._named

    def locate(self) -> None:
        """Called for each new view, in the program's thread. Until then, the program may still set TMPDIR."""
        if not self.is_on or self._parent:
            return

        if self._has_secrets:
            # In a chroot, it may be an ordinary directory.
            self._parent = MEMORY if os.path.ismount(MEMORY.resolve()) else None
        else:
            temporary = temporary_directory()
            # The working directory may be served, committed or copied into an image.
            self._parent = self._of_systemd or (None if temporary and is_last_resort(temporary) else temporary)

        if self._parent is None:
            self.is_on = False
            _warn_of_no_directory(self._has_secrets)

    def scope(self) -> str:
        """Returns the start of the names of all files for this registry and the current credentials."""
        return PREFIX + _digest(self._identify())

    def file_name(self, subject_key: str) -> str:
        return f"{self.scope()}-{_digest(subject_key)}"

    def folder(self) -> Path:
        """Raises OSError if there is no usable one. A server may change its user at any time."""
        if not self.is_on:
            raise FileNotFoundError("the cache is off")
        return private_folder(self._parent)

    def delete(self, name: str) -> None:
        with contextlib.suppress(OSError):
            (self.folder() / name).unlink()

    def delete_expired(self) -> None:
        """Removes the secrets of earlier tokens, and of subjects that nobody follows any more."""
        for path in self.folder().glob(f"{PREFIX}*"):
            with contextlib.suppress(OSError):
                if is_expired(path.lstat().st_mtime):
                    path.unlink()

    def note_outage(self, duration: float = 0) -> None:
        """A view has failed for that many seconds. That is no outage if another one has connected meanwhile."""
        if time.monotonic() - _reached_at.get(self.scope(), -math.inf) < duration:
            return

        _outages[self.scope()] = time.time()
        with contextlib.suppress(OSError):
            self._outage_file().touch(0o600)

    def end_outage(self) -> None:
        _reached_at[self.scope()] = time.monotonic()
        _outages.pop(self.scope(), None)
        with contextlib.suppress(OSError):
            self._outage_file().unlink()

    def knows_outage(self) -> bool:
        noted_at = _outages.get(self.scope(), 0)
        with contextlib.suppress(OSError):
            noted_at = max(noted_at, self._outage_file().lstat().st_mtime)
        return abs(time.time() - noted_at) < OUTAGE_KNOWN_FOR

    def _outage_file(self) -> Path:
        return self.folder() / f"{self.scope()}.outage"


def is_expired(current_at: float) -> bool:
    """A time in the future means that the clock was set back."""
    return abs(time.time() - current_at) > AGE_MAX


@functools.cache
def _warn_of_no_directory(has_secrets: bool) -> None:
    what = "the configuration" if has_secrets else "views"
    why = f"no file system is mounted at {MEMORY}" if has_secrets else "no temporary directory is writable"
    log.warning(
        "cannot save %s for an outage of the registry: %s; set KENGER_CACHE_DIR to a folder, or to off", what, why
    )


def _absolute(setting: str) -> Optional[Path]:
    """Daemons change their working directory."""
    return Path(os.path.expanduser(setting)).absolute() if setting else None


def _word(setting: str) -> str:
    """`docker run --env-file` keeps quotes."""
    return setting.strip("\"'").lower()


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()[:32]
