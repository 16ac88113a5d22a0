"""The address that a service detects, which needs root, and its check of that address."""

import ctypes
import os
import signal
import socket
import subprocess
import sys

import pytest
from conftest import LIMIT, TOKEN, error, fake_registry, free_port
from launcher import eventually

from kengerkit import KengerClient, ServiceRegistry
from kengerkit._system.listeners import is_served

CLONE_NEWNET = 0x40000000
PUBLIC = "192.0.2.5"
IN_VPN = "10.9.0.5"
MEMBER = "10.9.0.1"


def ip(*commands):
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def start_vpn():
    ip(f"address add {IN_VPN} dev lo", f"route add local {MEMBER} dev lo src {IN_VPN}")


@pytest.fixture
def registry(tmp_path, monkeypatch):
    """Moves the test into a network namespace whose default route leads nowhere. Only the VPN reaches the registry."""
    if os.geteuid() != 0:
        pytest.skip("a network namespace needs root")
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    libc = ctypes.CDLL(None)

    with open("/proc/thread-self/ns/net") as outside:
        assert libc.unshare(CLONE_NEWNET) == 0
        try:
            ip("link set lo up", "link add v0 type veth peer name v1", f"address add {PUBLIC}/24 dev v0")
            ip("link set v0 up", "link set v1 up", "route add default dev v0")
            with fake_registry(host="0.0.0.0") as registry:
                yield registry
        finally:
            assert libc.setns(outside.fileno(), CLONE_NEWNET) == 0


def service_of(registry, kind=ServiceRegistry, **options):
    client = KengerClient(f"{MEMBER}:{registry.port}", TOKEN)
    return kind(client, "web", free_port(), drain_timeout=0, **options)


def hosts(registry):
    return [host for _, host, _ in registry.nodes]


def test_a_service_that_starts_before_its_vpn_registers_the_address_in_it(registry):
    service = service_of(registry)
    service.start()
    assert service.host == PUBLIC

    start_vpn()
    eventually(lambda: hosts(registry), [IN_VPN], LIMIT)
    assert service.host == IN_VPN
    service.stop()
    assert hosts(registry) == []


def test_a_call_of_register_detects_the_address_until_one_succeeds(registry):
    service = service_of(registry)
    start_vpn()
    assert service.register()

    ip(f"route replace local {MEMBER} dev lo src {PUBLIC}")
    assert service.register()
    assert [body["host"] for _, body, _ in registry.requests] == [IN_VPN, IN_VPN]


@pytest.mark.parametrize("rejects_public", [False, True])
def test_a_vpn_that_comes_up_during_the_request_leaves_only_its_address(registry, rejects_public):
    service = service_of(registry)
    http = service._client._http
    post = http.post

    def late_post(*arguments, **options):
        http.post = post
        start_vpn()
        return post(*arguments, **options)

    def answer(path, body, usual=registry.answer):
        return error(403, "permission_denied") if rejects_public and body["host"] == PUBLIC else usual(path, body)

    http.post = late_post
    registry.answer = answer
    assert service.register()
    assert hosts(registry) == [IN_VPN]


@pytest.mark.parametrize("choice", ["argument", "variable", "attribute", "override", "listener"])
def test_an_address_that_the_program_has_chosen_stays(registry, monkeypatch, choice):
    class Subclass(ServiceRegistry):
        def _get_local_ip(self):
            return PUBLIC

    monkeypatch.setenv("KENGER_REGISTRY_HOST", PUBLIC if choice == "variable" else "")
    kind = Subclass if choice == "override" else ServiceRegistry
    service = service_of(registry, kind, host=PUBLIC if choice == "argument" else None)
    if choice == "attribute":
        service.host = PUBLIC

    with socket.create_server((service.host, service.port if choice == "listener" else 0)):
        start_vpn()
        assert service.register()
    assert hosts(registry) == [PUBLIC]


def serve_before_the_vpn(registry, serve, options):
    """Starts two workers before the VPN, and one after it."""
    command = ["gunicorn", "wsgi:app", "--bind", "0.0.0.0:PORT", "--workers", "2", *options]
    service = serve(f"{MEMBER}:{registry.port}", command, 1 if options else 2, host="")
    start_vpn()
    service.process.send_signal(signal.SIGTTIN)
    eventually(lambda: hosts(registry), [IN_VPN], LIMIT)
    return service


def test_workers_from_before_and_after_the_vpn_share_one_registration(registry, serve, tmp_path):
    def sizes_of_tables():
        tables = (path for path in tmp_path.glob("kengerkit-*/*") if not path.suffix)
        return sorted(table.read_text().count("serves") for table in tables)

    service = serve_before_the_vpn(registry, serve, [])
    eventually(sizes_of_tables, [0, 3], LIMIT)

    for left in (2, 1):
        # The oldest worker ends.
        service.process.send_signal(signal.SIGTTOU)
        eventually(sizes_of_tables, [0, left], LIMIT)
    assert "drain" not in registry.paths()
    assert hosts(registry) == [IN_VPN]


@pytest.mark.parametrize("options", [[], ["--preload"]])
def test_a_server_that_stops_right_after_the_vpn_has_come_up_drains_its_address(registry, serve, options):
    service = serve_before_the_vpn(registry, serve, options)
    os.killpg(service.process.pid, signal.SIGTERM)

    assert service.process.wait(LIMIT) == 0
    assert hosts(registry) == []
    assert {body["host"] for path, body, _ in registry.requests if path == "drain"} == {IN_VPN}


def test_without_a_default_route_the_address_is_that_towards_the_registry() -> None:
    program = (
        "from kengerkit import *; print(ServiceRegistry(KengerClient('http://10.9.0.1:5000', 'x'), 'web', 80).host)"
    )
    network = "ip link add v0 type veth peer name v1 && ip address add 10.9.0.5/24 dev v0 && ip link set v0 up"
    command = ["unshare", "--net", "sh", "-c", f'{network} && exec "$@"', "sh", sys.executable, "-c", program]
    if os.geteuid() != 0:
        pytest.skip("a network namespace needs root")
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "10.9.0.5\n"


def test_a_check_that_reaches_itself_finds_no_server_and_leaves_the_port_free(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert is_served(*server.getsockname(), 1)

    # The kernel chooses the port that is checked as the attempt's own.
    unlucky = socket.socket()
    unlucky.bind(("127.0.0.7", 0))
    address = unlucky.getsockname()
    monkeypatch.setattr(socket, "create_connection", lambda target, _: unlucky.connect(target) or unlucky)

    assert not is_served(*address, 1)
    with socket.socket() as program:
        program.bind(address)
