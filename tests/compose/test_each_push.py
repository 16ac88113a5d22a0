"""The main paths of `kenger-release`. The application is `kenger files`, so only Kenger's image is needed."""

import os
import signal
import subprocess

import pytest
from launcher import eventually
from stack import IMAGE, docker

#: The directory of the image's volume.
DATA = "/var/lib/kenger"
SCRIPT = f"""
test $$NAME != broken
echo $$NAME | tee -a {DATA}/starts
until [ $$NAME != late -o -e /tmp/go ]; do sleep 1; done
mkdir -p /tmp/site
printf $$NAME > /tmp/site/index.html
exec kenger files --port 8000 /tmp/site
"""


@pytest.mark.parametrize("mode", ["start-first", "stop-first"])
def test_a_site_is_released_broken_rolled_back_and_killed(kenger, project, mode):
    def edit(name):
        web = {
            "image": IMAGE,
            "entrypoint": ["sh", "-ec", SCRIPT],
            "healthcheck": {"disable": True},
            "environment": {"NAME": name},
            "networks": ["kenger"],
            "labels": {"kenger.ns": mode, "kenger.port": 8000, "kenger.route": f"{mode}.test"},
            # Without the volume, the versions may overlap.
            "tmpfs": [f"{DATA}:uid=10001"] if mode == "start-first" else [],
        }
        project.write(web=web)

    def serving():
        assert len(project.ids()) == 1
        return kenger.request(mode)[1]

    edit("v1")
    project.compose("up", "-d")
    kenger.await_response(mode, "v1")
    kenger.ctl("policy", "set", mode, "--steps=50,100", "--step-time=2s", "--bake-time=4s")

    with kenger.load(mode, ["GET"]) as responses:
        edit("v2")
        assert kenger.release(project).startswith(f"web: {mode}")
        assert serving() == "v2"

        kenger.release(project, "--rollback")
        assert serving() == "v1"

        edit("broken")
        assert "exited with code 1" in kenger.release(project, code=76)
        assert serving() == "v1"

    assert {status for status, _ in responses} == {200}

    # Requests wait only while the command runs, so some may fail here.
    edit("late")
    command = [kenger.directory / "kenger-release", "web"]
    with subprocess.Popen(command, cwd=project.directory, start_new_session=True) as process:
        try:
            late = eventually(lambda: running_late(project), timeout_seconds=180)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
    docker("exec", late, "touch", "/tmp/go")
    kenger.release(project)
    assert serving() == "late"
    if mode == "stop-first":
        assert docker("exec", late, "cat", f"{DATA}/starts").split() == ["v1", "v2", "v1", "v1", "late"]


def running_late(project):
    """Returns the container of the late version, once it runs. An old one may be removed at any moment."""
    ids = docker("ps", "--quiet", f"--filter=name={project.directory.name}-web").split()
    logs = {id: subprocess.run(["docker", "logs", id], capture_output=True, check=False).stdout for id in ids}
    return next((id for id in ids if b"late" in logs[id]), None)
