"""The address that a service detects. It needs root."""

import os
import subprocess
import sys

import pytest


def test_without_a_default_route_the_address_is_that_towards_the_registry() -> None:
    program = (
        "from kengerkit import *; print(ServiceRegistry(KengerClient('http://10.9.0.1:5000', 'x'), 'web', 80).host)"
    )
    network = "ip link add v0 type veth peer name v1 && ip address add 10.9.0.5/24 dev v0 && ip link set v0 up"
    command = ["unshare", "--net", "sh", "-c", f'{network} && exec "$@"', "sh", sys.executable, "-c", program]
    if os.geteuid() != 0:
        pytest.skip("a network namespace needs root")
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "10.9.0.5\n"
