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
            "deploy": {"update_config": {"failure_action": "rollback"}},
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


def test_a_job_and_a_worker_follow_the_plan_of_the_dry_run(kenger, project):
    def edit(name):
        def service(script, **fields):
            shared = {"image": IMAGE, "healthcheck": {"disable": True}, "volumes": [f"data:{DATA}"]}
            return shared | {"entrypoint": ["sh", "-ec", script], "environment": {"NAME": name}, **fields}

        labels = {"kenger.ns": "parts", "kenger.port": 8000, "kenger.route": "parts.test"}
        needs = {"migrate": {"condition": "service_completed_successfully"}}
        project.write(
            web=service(SCRIPT, networks=["kenger"], labels=labels, depends_on=needs),
            migrate=service(f"echo job-$$NAME >> {DATA}/starts"),
            worker=service("exec sleep 3600", restart="unless-stopped", stop_signal="SIGKILL"),
        )

    def versions():
        return kenger.request("parts")[1], project.compose("exec", "-T", "worker", "printenv", "NAME")

    edit("v1")
    project.compose("up", "-d")
    kenger.await_response("parts", "v1")
    ids = project.ids()

    edit("v2")
    plan, _ = kenger.release(project, "--dry-run").split("This was a dry run")
    assert project.ids() == ids
    with kenger.load("parts", ["GET"]) as responses:
        assert kenger.release(project).startswith(plan)
        assert versions() == ("v2", "v2")
        kenger.release(project, "--rollback")
        assert versions() == ("v1", "v1")

    assert {status for status, _ in responses} == {200}
    starts = project.compose("exec", "-T", "web", "cat", f"{DATA}/starts")
    assert starts.split() == ["job-v1", "v1", "job-v2", "v2", "v1"]


def running_late(project):
    """Returns the container of the late version, once it runs. An old one may be removed at any moment."""
    ids = docker("ps", "--quiet", f"--filter=name={project.directory.name}-web").split()
    logs = {id: subprocess.run(["docker", "logs", id], capture_output=True, check=False).stdout for id in ids}
    return next((id for id in ids if b"late" in logs[id]), None)
