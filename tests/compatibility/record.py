"""Records what a release stores and offers, in releases/RELEASE. See README.md."""

from __future__ import annotations

import argparse
import json
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import acme
import batches
import consul_kv
import deployments
import ended_nodes
import front_door
import history
import interface
import nacos_names
import restrictions
import stored
import three_members
import webhook
from launcher import eventually, fetch, new_host, wait_until
from member import ENGINES, Member
from recordings import RELEASES
from three_members import SNAPSHOT_FLAGS, ThreeMembers

import machine


def write_json(path: Path, content: object) -> None:
    path.write_text(json.dumps(content, indent=1, ensure_ascii=False, sort_keys=True) + "\n")


def write_archive(path: Path, root: Path, names: list[str]) -> None:
    def anonymize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(path, "w:xz") as archive:
        for name in names:
            archive.add(root / name, name, filter=anonymize)


@contextmanager
def temporary_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


def record_cluster(member: Member, output: Path) -> None:
    stored.populate(member)
    batches.populate(member)
    tokens = front_door.populate(member, output / "uploaded.pem")
    write_json(output / f"{member.engine}.tokens.json", tokens)
    consul_kv.populate(member)
    restrictions.populate(member)
    webhook.populate(member)
    deployments.populate(member)
    history.populate(member)
    nacos_names.populate(member)

    host = new_host()
    member.gateway(stored.NAMESPACE, host, front_door.gateway_flags(host))
    acme.populate(member, output / "acme-server.pem", host)
    wait_until("there is a snapshot", lambda: list(member.data_dir().glob("snapshots/snap-*")))
    batches.append_to_log(member)

    content = stored.registry_content(member) | front_door.registry_content(member)
    content |= consul_kv.registry_content(member) | webhook.registry_content(member)
    content |= deployments.registry_content(member)
    write_json(output / f"{member.engine}.json", content)
    (output / f"{member.engine}.backup").write_bytes(fetch(member.api, "/api/cluster/backup"))
    if member.engine == ENGINES[0]:
        record_gateway(member, host, output)

    member.stop_member(0)
    write_archive(output / f"{member.engine}.tar.xz", member.directory, [member.data_dir().name])


def record_gateway(member: Member, host: str, output: Path) -> None:
    cache = member.cache_file(host)
    keys = Path(f"{cache}.keys")
    content = stored.gateway_content(host) | front_door.gateway_content(host)
    eventually(lambda: str(content["/revision"]).encode() in cache.read_bytes())
    eventually(lambda: acme.ISSUED_HOST.encode() in keys.read_bytes())

    write_json(output / "gateway.json", content)
    shutil.copyfile(cache, output / "gateway.cache")
    shutil.copyfile(keys, output / "gateway.cache.keys")
    eventually(lambda: shutil.copyfile(f"{cache}.webhook", output / "gateway.cache.webhook"))

    history.visit(host, Path(f"{cache}.history"))
    shutil.copyfile(f"{cache}.history", output / "gateway.cache.history")


def record_stores(kenger: Path, output: Path) -> None:
    front_door.self_signed(output / "uploaded.pem", f"DNS:{front_door.UPLOADED_HOST}")
    front_door.self_signed(output / "acme-server.pem", f"IP:{acme.CA_HOST}")

    flags = [*SNAPSHOT_FLAGS, *front_door.MEMBER_FLAGS]
    for engine in ENGINES:
        with temporary_directory() as directory, Member(directory, *flags, engine=engine, kenger=kenger) as member:
            record_cluster(member, output)


def record_three_members(kenger: Path, output: Path) -> None:
    with temporary_directory() as directory, ThreeMembers(directory, *SNAPSHOT_FLAGS, kenger=kenger) as cluster:
        write_json(output / "cluster.json", three_members.populate(cluster))
        write_archive(output / "cluster.txz", directory, [cluster.data_dir(index).name for index in range(3)])


def record_machine(kenger: Path, output: Path) -> None:
    with temporary_directory() as directory, machine.Machine(directory, kenger) as first:
        first.boot()
        machine.populate(first)
        write_archive(output / "machine.txz", first.root, machine.DIRECTORIES)


def record_interface(kenger: Path, source: Path) -> None:
    files = [*source.glob("**/src/**/*.rs"), *source.glob("docs/*.md"), source / "README.md"]
    mentions = "\n".join(file.read_text() for file in files)
    with temporary_directory() as directory:
        lines = interface.collect(kenger, directory, source, mentions)

    lines |= set(interface.RELEASED.read_text().splitlines())
    interface.RELEASED.write_text("".join(f"{line}\n" for line in sorted(lines)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="such as 0.3")
    parser.add_argument("source", type=Path, help="source tree of the release")
    parser.add_argument("kenger", type=Path, help="its `kenger`, with `kengerctl` in the same directory")
    parser.add_argument("--same-format", action="store_true", help="leave out what the previous release has recorded")
    arguments = parser.parse_args()
    kenger = arguments.kenger.absolute()

    # Fails for a release that is already recorded: its files never change.
    output = RELEASES / arguments.release
    output.mkdir(parents=True)

    if not arguments.same_format:
        record_stores(kenger, output)
        record_three_members(kenger, output)
        record_machine(kenger, output)
    with temporary_directory() as directory, Member(directory, kenger=kenger) as member:
        ended_nodes.record(member, output / "ended.cache")
    record_interface(kenger, arguments.source)


if __name__ == "__main__":
    main()
