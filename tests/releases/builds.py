"""Builds the applications in apps/. The result is cached in target/ until a source changes."""

import fcntl
import hashlib
import os
import shutil
import subprocess
from pathlib import Path

from launcher import BIN_DIR

APPS = Path(__file__).with_name("apps")
BUILDS = BIN_DIR.parent / "sites"
NEXT = BUILDS / "node_modules/.bin/next"
VITE = BUILDS / "node_modules/.bin/vite"
TIMEOUT_SECONDS = 600


def ensure_built() -> None:
    sources = [Path(__file__), *sorted(APPS.rglob("*.*js*")), *sorted(APPS.rglob("*.html"))]
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    with BUILDS.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (BUILDS / digest).exists():
            _build()
            (BUILDS / digest).touch()


def _build() -> None:
    shutil.rmtree(BUILDS, ignore_errors=True)
    shutil.copytree(APPS, BUILDS)
    _run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")

    for version in ["v1", "v2"]:
        _run(NEXT, "build", shutil.copytree(APPS / "next", BUILDS / f"next-{version}"), VERSION=version)
        _run(VITE, "build", "vite", f"--outDir=../vite-{version}", VITE_VERSION=version)

    _run(VITE, "build", "vite", "--outDir=../vite-wrong-base", "--base=/shop/", VITE_VERSION="v2")
    for app, lost in [("next", "static"), ("vite", "assets")]:
        shutil.copytree(BUILDS / f"{app}-v2", BUILDS / f"{app}-lost-scripts", ignore=shutil.ignore_patterns(lost))
    # Unlike the standalone server, `next start` exits without this directory.
    (BUILDS / "next-lost-scripts/.next/static").mkdir()


def _run(*command: str | Path, **variables: str) -> None:
    variables = {**os.environ, "NEXT_TELEMETRY_DISABLED": "1", **variables}
    subprocess.run(command, cwd=BUILDS, env=variables, check=True, timeout=TIMEOUT_SECONDS)
