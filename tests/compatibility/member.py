"""The single member with which releases are recorded, and which opens the recordings."""

from __future__ import annotations

import subprocess
from pathlib import Path

from launcher import KENGER, TIMEOUT_SECONDS, Cluster, environment, request

ENGINES = ["sled", "redb"]


class Member(Cluster):
    def __init__(self, directory: Path, *flags: str, engine: str = "sled", kenger: Path = KENGER) -> None:
        # No lease may end during a test.
        timers = ["--node-ttl=1h", "--node-delete-after=2h"]
        super().__init__(directory, *timers, f"--store={engine}", *flags, size=1, kenger=kenger)
        self.engine = engine

    def data_dir(self, index: int = 0) -> Path:
        return self.directory / "data"

    def restore(self, backup: Path) -> None:
        command = [str(self.kenger), "restore", str(backup), "--yes", *self.member_arguments(0)]
        subprocess.run(command, env=environment(), check=True, timeout=TIMEOUT_SECONDS)


def has_endpoint(address: str, method: str, path: str) -> bool:
    # No endpoint accepts an empty string as its body, so the probe changes nothing.
    with request(address, method, path, "" if method == "POST" else None) as response:
        return response.status != 405 and not (response.status == 404 and b"path_not_found" in response.read())
