"""Checks this build against the recordings of all releases."""

import json
import os
import shutil
import tarfile
from pathlib import Path

import interface
import pytest
import stored
from record import RELEASES
from system import System

ROOT = Path(__file__).parents[2]
BIN_DIR = Path(os.environ.get("KENGER_BIN_DIR", ROOT / "target/debug"))
KENGER = BIN_DIR / "kenger"


def recordings(pattern):
    files = sorted(RELEASES.glob(f"*/{pattern}"))
    assert files, pattern
    return pytest.mark.parametrize("recording", files, ids=lambda file: str(file.relative_to(RELEASES)))


def stem(recording):
    return recording.name.split(".")[0]


def assert_whole(recording, content):
    expected = json.loads(recording.with_name(f"{stem(recording)}.json").read_text())
    assert {path: content.get(path, "missing") for path in expected} == expected


def assert_writable(system, recording):
    node = system.call("upstream/node/register", stored.DEPARTED_NODE)
    assert node["weight"] == (100 if recording.parent.name == "0.1" else stored.DEPARTED_WEIGHT)


@recordings("*.tar.xz")
def test_data_directory_opens_whole(recording, tmp_path):
    with tarfile.open(recording) as archive:
        archive.extractall(tmp_path)
    system = System(KENGER, tmp_path, stem(recording))

    with system.member():
        assert_whole(recording, stored.registry_content(system))

    # The second start reads whatever the first one migrated.
    with system.member():
        assert_whole(recording, stored.registry_content(system))
        assert_writable(system, recording)


@recordings("*.backup")
def test_backup_is_restored_whole(recording, tmp_path):
    system = System(KENGER, tmp_path, stem(recording))
    system.restore(recording)

    with system.member():
        assert_whole(recording, stored.registry_content(system))
        assert_writable(system, recording)


@recordings("gateway.cache")
def test_gateway_starts_from_cache_without_registry(recording, tmp_path):
    system = System(KENGER, tmp_path)
    shutil.copy(recording, system.cache_file)

    with system.gateway(stored.NAMESPACE):
        assert_whole(recording, stored.gateway_content(system))


def test_interface_only_grows(tmp_path):
    released = "".join(file.read_text() for file in RELEASES.glob("*/interface.txt"))
    assert released
    system = System(KENGER, tmp_path)

    with system.member(f"--backup-dir={tmp_path}/backups"):
        stored.populate(system)
        with system.gateway(stored.NAMESPACE):
            current = interface.collect(system, BIN_DIR / "kengerctl", ROOT, released)

    missing = sorted(set(released.splitlines()) - current)
    assert not missing, "released, but missing from this build:\n" + "\n".join(missing)
