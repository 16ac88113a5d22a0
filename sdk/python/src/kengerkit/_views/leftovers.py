"""Releases 0.11 and 0.12 saved the configuration on disk, in a folder that nobody had named."""

import contextlib
import json
import math
import time
from pathlib import Path

from .._system.files import folder_in, open_private

#: The first row of the configuration has the token's prefixes, or null. That of a namespace is an object.
CONFIGURATION_STARTS = (b"[[", b"[n")
HEADER_BYTES_MAX = 4096
#: Seconds between two searches of a folder. During a rollout, the old version keeps writing its files again.
SEARCH_INTERVAL = 30.0

_searched_at: dict[Path, float] = {}


def delete_secrets_on_disk(parent: Path) -> None:
    """Deletes those files, whatever their token and prefix. The names do not tell them from those of namespaces."""
    if time.monotonic() < _searched_at.get(parent, -math.inf) + SEARCH_INTERVAL:
        return
    _searched_at[parent] = time.monotonic()

    with contextlib.suppress(OSError):
        for path in folder_in(parent).glob("view-*"):
            with contextlib.suppress(OSError, ValueError, TypeError), open(path, "rb", opener=open_private) as file:
                # Later releases name the subject. Another program may have chosen this folder for its files.
                is_old = "subject" not in json.loads(file.readline(HEADER_BYTES_MAX))
                if is_old and file.read(2) in CONFIGURATION_STARTS:
                    path.unlink()
