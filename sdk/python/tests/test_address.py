"""The address that a service detects, which needs root, and its check of that address."""

import os
import socket
import subprocess
import sys

import pytest

from kengerkit._listeners import is_served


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
