"""Finds out which processes listen on a TCP port. Only on Linux."""

import contextlib
import os
from pathlib import Path
from typing import Optional


def listens_here(port: Optional[int] = None) -> bool:
    return holds("self", listeners(port))


def holds(process: str, sockets: set[str]) -> bool:
    """Returns whether the process has one of the sockets open. False where there is no /proc."""
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{process}/fd").iterdir() if sockets else ():
            with contextlib.suppress(OSError):
                if os.readlink(descriptor) in sockets:
                    return True
    return False


def listeners(port: Optional[int]) -> set[str]:
    """Returns the sockets that listen on the port, or on any, named as in /proc/self/fd."""
    listening = "0A"
    sockets = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(OSError), Path(table).open() as rows:
            rows.readline()
            for row in rows:
                _, local, _, state, _, _, _, _, _, inode, *_ = row.split()
                # Linux lists listeners first. The connections of a busy machine take seconds to read.
                if state != listening:
                    break
                if port is None or local.endswith(f":{port:04X}"):
                    sockets.add(f"socket:[{inode}]")
    return sockets
