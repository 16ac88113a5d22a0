"""A process that only imports the application leaves the running service registered."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import LIMIT, SERVICES, TOKEN, FakeRegistry, Serve, free_port
from launcher import wait_until

from kengerkit import KengerClient, ServiceRegistry


def client(registry: FakeRegistry, port: int, version: str = "next") -> ServiceRegistry:
    return ServiceRegistry(KengerClient(registry.url, TOKEN), "web", port, "127.0.0.1", version=version)


def changes(registry: FakeRegistry) -> list[str]:
    return [path for path in registry.paths() if path in ("register", "drain", "deregister")]


def test_flask_routes_changes_nothing(registry: FakeRegistry, serve: Serve, tmp_path: Path) -> None:
    service = serve(registry.url, ["wsgi"])
    (tmp_path / "other").mkdir()
    differences = [{}, {"TMPDIR": str(tmp_path / "other")}, {"REGISTRY": f"http://localhost:{registry.port}"}]
    for difference in differences:
        command = [sys.executable, "-m", "flask", "--app", "wsgi:create_app", "routes"]
        subprocess.run(command, cwd=SERVICES, env={**service.environment, **difference}, check=True, timeout=LIMIT)
        assert changes(registry) == ["register"], difference


def test_a_process_that_started_before_the_service_leaves_it_registered(registry: FakeRegistry, serve: Serve) -> None:
    shell = client(registry, free_port())
    shell.start()
    serve(registry.url, ["wsgi"], port=shell.port)
    shell.stop()
    assert changes(registry) == ["register", "register"]


def test_a_bystander_does_not_keep_a_stopped_service_registered(registry: FakeRegistry, serve: Serve) -> None:
    service = serve(registry.url, ["wsgi"])
    shell = client(registry, service.port)
    shell.start()
    service.process.terminate()
    service.process.wait(LIMIT)
    assert changes(registry)[:3] == ["register", "drain", "deregister"]
    shell.stop()


@pytest.mark.parametrize("shell_starts", ["after the service", "before the service"])
def test_an_open_flask_shell_does_not_hold_the_registration(registry, serve, shell_starts):
    def versions():
        return [node["metadata"]["version"] for node in list(registry.nodes.values())]

    def stop(service):
        service.process.terminate()
        service.process.wait(LIMIT)
        assert not registry.nodes

    registry.ttl_seconds = 3
    service = serve(registry.url, ["wsgi"])
    if shell_starts == "before the service":
        stop(service)

    command = [sys.executable, "-m", "flask", "--app", "wsgi:create_app", "shell"]
    environment = {**service.environment, "KENGER_REGISTRY_VERSION": "shell"}
    with subprocess.Popen(
        command, cwd=SERVICES, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as shell:
        assert shell.stdout.read(3) == b">>>"
        if shell_starts == "after the service":
            stop(service)

        registrations = registry.count("register")
        service = serve(registry.url, ["wsgi"], port=service.port)
        wait_until("it registers", lambda: registry.count("register") > registrations and versions() == ["kit"])
        stop(service)


def test_a_service_replaces_the_registration_of_its_crashed_predecessor(registry: FakeRegistry) -> None:
    service = client(registry, free_port())
    assert client(registry, service.port, "crashed").register()
    service.start()
    assert [node["metadata"] for node in registry.nodes.values()] == [{"version": "next"}]
    service.stop()
    assert not registry.nodes


@pytest.mark.parametrize("owner", ["is silent", "deregisters"])
def test_a_bystander_takes_over_a_served_port_without_heartbeats(registry: FakeRegistry, owner: str) -> None:
    # A service behind a local reverse proxy never has the registered port itself.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        service = client(registry, listener.getsockname()[1])
        proxy = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
    with proxy:
        registry.ttl_seconds = 1
        assert client(registry, service.port, "old").register()
        service.start()
        if owner == "deregisters":
            registry.nodes.clear()
        wait_until("it takes over", lambda: registry.count("register") == 2)
        service.stop()
        assert not registry.nodes
