"""Checks this build against the recordings of all releases."""

import json
import shutil
import tarfile
from contextlib import closing

import interface
import pytest
import stored
from launcher import ROOT, new_host
from member import Member
from record import RELEASES


def recordings(pattern):
    files = sorted(RELEASES.glob(f"*/{pattern}"))
    assert files, pattern
    return pytest.mark.parametrize("recording", files, ids=lambda file: str(file.relative_to(RELEASES)))


def stem(recording):
    return recording.name.split(".")[0]


def assert_whole(recording, content):
    expected = json.loads(recording.with_name(f"{stem(recording)}.json").read_text())
    assert {path: content.get(path, "missing") for path in expected} == expected


def assert_writable(member, recording):
    node = member.call("upstream/node/register", stored.DEPARTED_NODE)
    assert node["weight"] == (100 if recording.parent.name == "0.1" else stored.DEPARTED_WEIGHT)


@recordings("*.tar.xz")
def test_data_directory_opens_whole(recording, tmp_path):
    with tarfile.open(recording) as archive:
        archive.extractall(tmp_path)

    with Member(tmp_path, engine=stem(recording)) as member:
        assert_whole(recording, stored.registry_content(member))

        # The second start reads whatever the first one migrated.
        member.stop_member(0)
        member.start()
        assert_whole(recording, stored.registry_content(member))
        assert_writable(member, recording)


@recordings("*.backup")
def test_backup_is_restored_whole(recording, tmp_path):
    member = Member(tmp_path, engine=stem(recording))
    member.restore(recording)

    with member:
        assert_whole(recording, stored.registry_content(member))
        assert_writable(member, recording)


@recordings("gateway.cache")
def test_gateway_starts_from_cache_without_registry(recording, tmp_path):
    member = Member(tmp_path)
    host = new_host()
    shutil.copy(recording, member.cache_file(host))

    with closing(member):
        member.gateway(stored.NAMESPACE, host)
        assert_whole(recording, stored.gateway_content(host))


def test_interface_only_grows(tmp_path):
    released = "".join(file.read_text() for file in RELEASES.glob("*/interface.txt"))
    assert released

    with Member(tmp_path, f"--backup-dir={tmp_path}/backups") as member:
        stored.populate(member)
        host, _ = member.gateway(stored.NAMESPACE)
        current = interface.collect(member, host, ROOT, released)

    missing = sorted(set(released.splitlines()) - current)
    assert not missing, "released, but missing from this build:\n" + "\n".join(missing)
