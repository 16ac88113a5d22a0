"""A service ends before `docker stop` kills it, even if all members are frozen."""

import os
import signal
import subprocess
import sys
import time

import pytest
from conftest import LIMIT, SERVICES, TOKEN, fake_registry, free_port
from launcher import Processes, eventually, fetch

from kengerkit import KengerClient, ServiceRegistry

#: Seconds after which `docker stop` kills a container.
DOCKER_STOP_TIMEOUT = 10
ENDS = ["signal", "handler-stop", "handler-deregister", "return", "stop", "deregister"]
#: The second one keeps threads out of the master, as gevent and uWSGI do.
MASTERS = {
    "gunicorn": "",
    "gunicorn without threads": "kengerkit._process.handover.forbids_threads = lambda: os.getpid() == pid",
}


@pytest.mark.xdist_group("frozen members")
@pytest.mark.parametrize("uses_tls", [False, True], ids=["plaintext", "tls"])
def test_services_end_in_time(cluster, tmp_path, uses_tls):
    token = cluster.token("frozen", "admin") if uses_tls else TOKEN
    variables = {
        **os.environ,
        "HOME": str(tmp_path),
        "KENGER_ENDPOINTS": ",".join(cluster.urls),
        "KENGER_TOKEN": token,
        "KENGER_REGISTRY_HOST": "127.0.0.1",
        # A heartbeat is then in flight when the service ends.
        "KENGER_REGISTRY_HEARTBEAT_INTERVAL": "0.3",
    }

    with Processes(tmp_path) as processes:

        def spawn(name, port, *arguments):
            options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "cwd": SERVICES}
            env = variables | {"KENGER_REGISTRY_PORT": str(port)}
            return processes.spawn(name, sys.executable, *arguments, env=env, **options)

        services = {how: spawn(how, free_port(), "frozen.py", how) for how in ENDS}
        for service in services.values():
            assert service.stdout.readline() == b"started\n"
        for name, patch in MASTERS.items():
            port = free_port()
            code = f"import os, kengerkit, gunicorn.app.wsgiapp as server; pid = os.getpid()\n{patch}\nserver.run()"
            services[name] = spawn(name, port, "-c", code, "frozen:app", "--preload", f"--bind=127.0.0.1:{port}")
            eventually(lambda port=port: fetch(f"127.0.0.1:{port}", "/"))

        for member in cluster.members.values():
            member.send_signal(signal.SIGSTOP)
            processes.callback(member.send_signal, signal.SIGCONT)
        time.sleep(0.5)

        for how, service in services.items():
            if how in ("return", "stop", "deregister"):
                service.stdin.close()
            else:
                service.terminate()
        eventually(lambda: [how for how, it in services.items() if it.poll() is None], [], DOCKER_STOP_TIMEOUT)
        assert {how: processes.log_tail(how) for how in services if "Traceback" in processes.log_tail(how)} == {}


def services_of(*members, **settings):
    services = [ServiceRegistry(KengerClient(members, TOKEN), ns, 8000, "127.0.0.2", **settings) for ns in "ab"]
    for service in services:
        service.start()
    return services


def test_a_frozen_member_does_not_prevent_a_deregistration(registry):
    with fake_registry() as first:
        first.nodes = registry.nodes
        services = services_of(first.url, registry.url, drain_timeout=0)
        first.hangs = True
        services[0].stop()
        assert services[1].deregister()
        assert registry.nodes == {}
        services[1].stop()


def test_a_registry_that_has_resumed_gets_the_time_to_drain_again(registry):
    first, second = services_of(registry.url, drain_timeout=1, heartbeat_interval=0.2)
    registry.hangs = True
    assert not first.deregister()

    registry.hangs = registry.is_drained = False
    eventually(first.deregister, timeout_seconds=LIMIT)
    second.stop()
    assert registry.nodes == {}
    first.stop()
