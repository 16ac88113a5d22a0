"""Finds and unpacks the files that releases have written."""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest

RELEASES = Path(__file__).with_name("releases")


def recordings(pattern: str) -> pytest.MarkDecorator:
    """Runs a test with each file that matches, as its argument `recording`."""
    files = sorted(RELEASES.glob(f"*/{pattern}"), key=lambda file: (release_of(file), file.name))
    assert files, pattern
    return pytest.mark.parametrize("recording", files, ids=lambda file: str(file.relative_to(RELEASES)))


def extract(recording: Path, directory: Path) -> None:
    with tarfile.open(recording) as archive:
        archive.extractall(directory)


def is_since(recording: Path, major: int, minor: int) -> bool:
    """Returns whether that release or a later one has written the file."""
    return release_of(recording) >= (major, minor)


def release_of(recording: Path) -> tuple[int, ...]:
    return tuple(map(int, recording.parent.name.split(".")))
