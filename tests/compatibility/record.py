"""Records what a release stores and offers, in releases/RELEASE. See README.md."""

from __future__ import annotations

import argparse
import json
import shutil
import tarfile
import tempfile
from pathlib import Path

import interface
import stored
from system import API_PORT, System, wait_until

RELEASES = Path(__file__).with_name("releases")
# Small enough that the data directory has a snapshot as well as later log entries.
SNAPSHOT_FLAGS = ["--snapshot-after-entries=10", "--snapshot-keep-entries=2"]


def write_json(path: Path, content: object) -> None:
    path.write_text(json.dumps(content, indent=1, ensure_ascii=False, sort_keys=True) + "\n")


def record_member(system: System, output: Path) -> None:
    with system.member(*SNAPSHOT_FLAGS):
        stored.populate(system)
        wait_until("there is a snapshot", lambda: list(system.data_dir.glob("snapshots/snap-*")))
        write_json(output / f"{system.engine}.json", stored.registry_content(system))
        if system.has_endpoint(API_PORT, "GET", "/api/cluster/backup"):
            (output / f"{system.engine}.backup").write_bytes(system.fetch(API_PORT, "/api/cluster/backup"))

    with tarfile.open(output / f"{system.engine}.tar.xz", "w:xz") as archive:
        archive.add(system.data_dir, system.data_dir.name)


def record_gateway(system: System, output: Path) -> None:
    wait_until("the cache is written", system.cache_file.exists)
    shutil.copy(system.cache_file, output)
    write_json(output / "gateway.json", stored.gateway_content(system))


def record_interface(system: System, source: Path, output: Path) -> None:
    files = [*source.glob("**/src/**/*.rs"), *source.glob("docs/*.md"), source / "README.md"]
    mentions = "\n".join(file.read_text() for file in files)
    lines = interface.collect(system, system.kenger.with_name("kengerctl"), source, mentions)

    for earlier in RELEASES.glob("*/interface.txt"):
        lines -= set(earlier.read_text().splitlines())
    (output / "interface.txt").write_text("".join(f"{line}\n" for line in sorted(lines)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="such as 0.3")
    parser.add_argument("source", type=Path, help="source tree of the release")
    parser.add_argument("kenger", type=Path, help="its `kenger`, with `kengerctl` in the same directory")
    arguments = parser.parse_args()

    # Fails for a release that is already recorded: its files never change.
    output = RELEASES / arguments.release
    output.mkdir(parents=True)

    for engine in stored.ENGINES:
        with tempfile.TemporaryDirectory() as directory:
            record_member(System(arguments.kenger, Path(directory), engine), output)

    with tempfile.TemporaryDirectory() as directory:
        system = System(arguments.kenger, Path(directory))
        # Scheduled backups have metrics; release 0.1 has no backups.
        flags = [f"--backup-dir={directory}/backups"] if any(output.glob("*.backup")) else []
        with system.member(*flags):
            stored.populate(system)
            with system.gateway(stored.NAMESPACE):
                record_gateway(system, output)
                record_interface(system, arguments.source, output)


if __name__ == "__main__":
    main()
