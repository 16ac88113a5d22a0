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
from launcher import fetch, wait_until
from member import ENGINES, Member

RELEASES = Path(__file__).with_name("releases")
# Small enough that the data directory has a snapshot as well as later log entries.
SNAPSHOT_FLAGS = ["--snapshot-after-entries=10", "--snapshot-keep-entries=2"]


def write_json(path: Path, content: object) -> None:
    path.write_text(json.dumps(content, indent=1, ensure_ascii=False, sort_keys=True) + "\n")


def record_member(member: Member, output: Path) -> None:
    with member:
        stored.populate(member)
        wait_until("there is a snapshot", lambda: list(member.data_dir().glob("snapshots/snap-*")))
        write_json(output / f"{member.engine}.json", stored.registry_content(member))
        (output / f"{member.engine}.backup").write_bytes(fetch(member.api, "/api/cluster/backup"))
        member.stop_member(0)

    with tarfile.open(output / f"{member.engine}.tar.xz", "w:xz") as archive:
        archive.add(member.data_dir(), member.data_dir().name)


def record_gateway(member: Member, host: str, output: Path) -> None:
    wait_until("the cache is written", member.cache_file(host).exists)
    shutil.copy(member.cache_file(host), output / "gateway.cache")
    write_json(output / "gateway.json", stored.gateway_content(host))


def record_interface(member: Member, gateway_host: str, source: Path, output: Path) -> None:
    files = [*source.glob("**/src/**/*.rs"), *source.glob("docs/*.md"), source / "README.md"]
    mentions = "\n".join(file.read_text() for file in files)
    lines = interface.collect(member, gateway_host, source, mentions)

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

    for engine in ENGINES:
        with tempfile.TemporaryDirectory() as directory:
            record_member(Member(Path(directory), *SNAPSHOT_FLAGS, engine=engine, kenger=arguments.kenger), output)

    with tempfile.TemporaryDirectory() as directory:
        # Scheduled backups have metrics.
        member = Member(Path(directory), f"--backup-dir={directory}/backups", kenger=arguments.kenger)
        with member:
            stored.populate(member)
            host, _ = member.gateway(stored.NAMESPACE)
            record_gateway(member, host, output)
            record_interface(member, host, arguments.source, output)


if __name__ == "__main__":
    main()
