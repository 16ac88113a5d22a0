"""Gives each test a lab, and prints the machines' logs if it fails."""

import pytest
from lab import HOST, Lab


@pytest.fixture
def lab(tmp_path, request):
    failed_before = request.session.testsfailed
    with Lab(tmp_path, request.module.__name__.removeprefix("test_")[:8].strip("_")) as lab:
        yield lab
        if request.session.testsfailed > failed_before:
            for machine in lab.machines:
                print(f"==== {machine.address}\n{machine.journal()}")


@pytest.fixture
def machine(lab):
    """A server with a route to the shop."""
    machine = lab.init(lab.add_server())
    machine.sh(f"kengerctl route set {HOST} shop")
    return machine
