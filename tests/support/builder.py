"""Builds Java, Go and Node applications for the tests."""

import fcntl
import hashlib
import os
import shutil
import subprocess
from pathlib import Path

from launcher import BIN_DIR

BUILDS = BIN_DIR.parent / "test-apps"
BUILD_TIMEOUT_SECONDS = 1_800
# These halve the CPU time of a start.
JVM_FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]


def build_application(source: Path) -> list[str | Path]:
    """Returns the command of an application. The build is cached in target/ until a source changes."""
    directory = BUILDS / source.name
    command: list[str | Path]
    if (source / "pom.xml").exists():
        copy = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
        step = ["mvn", "--batch-mode", "--quiet", "compile", copy]
        classpath = f"{directory}/target/classes:{directory}/target/dependency/*"
        command = ["java", *JVM_FLAGS, "-cp", classpath, "app.Main"]
    elif (source / "go.mod").exists():
        step = [os.environ.get("KENGER_TEST_GO", "go"), "build", "-buildvcs=false", "-o", "app"]
        command = [directory / "app"]
    else:
        step = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
        command = ["node", directory / "main.js"]

    files = sorted(file for file in source.rglob("*") if file.is_file())
    stamp = directory / hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()
    BUILDS.mkdir(exist_ok=True)
    # One lock for all, because Maven's repository is not safe for concurrent use.
    with (BUILDS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            shutil.rmtree(directory, ignore_errors=True)
            shutil.copytree(source, directory)
            variables = {"MAVEN_OPTS": JVM_FLAGS[0], **os.environ, "CGO_ENABLED": "0"}
            subprocess.run(step, cwd=directory, env=variables, check=True, timeout=BUILD_TIMEOUT_SECONDS)
            stamp.touch()
    return command
