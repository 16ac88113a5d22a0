"""The agent with a real Podman. Its step runs in a separate network namespace, in which Podman may create a bridge."""

import tempfile

import pytest
from launcher import ADMIN_TOKEN, KENGER, Cluster, eventually
from stack import APPS, COMMANDS, SERVERS, run

pytestmark = pytest.mark.usefixtures("containerd_store")


def test_the_replicas_of_a_service_have_one_version(tmp_path):
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as directory, Cluster(tmp_path, size=1) as cluster:
        paths = [f"--{name}={directory}/{name}" for name in ["root", "runroot", "tmpdir", "network-config-dir"]]
        podman = ["env", "-u", "DOCKER_CONFIG", "podman", *paths, "--cgroup-manager=cgroupfs", "--events-backend=file"]
        podman += ["--storage-driver=overlay", "--storage-opt=overlay.skip_mount_home=true"]
        run("sh", "-c", f'docker save {SERVERS} | "$@" load', "sh", *podman)
        cluster.callback(run, *podman, "rm", "--all", "--force", "--time=0")

        # Podman's default limits may exceed those of this process.
        flags = ["--ulimit=nofile=1024", "--ulimit=nproc=1024", f"--volume={APPS}:/apps:ro", "--pull=never"]
        flags += ["--label=kenger.ns=shop", "--label=kenger.port=8000"]
        for name in ["v1", "v1", "v2"]:
            run(*podman, "run", "--detach", *flags, f"--env=NAME={name}", SERVERS, *COMMANDS["php"].split())

        socket = f"unix://{directory}/socket"
        cluster.spawn("podman", *podman, "system", "service", "--time=0", socket)
        (tmp_path / "token").write_text(ADMIN_TOKEN)
        settings = [f"--endpoints={cluster.api}", f"--token-file={tmp_path}/token", f"--data-dir={tmp_path}/agent"]
        cluster.spawn("agent", KENGER, "compose", "agent", f"--engine={socket}", "--networks=podman", *settings)

        eventually(lambda: len(cluster.call("upstream/node/list")), 3)
        assert len({node["metadata"]["version"] for node in cluster.call("upstream/node/list")}) == 2
