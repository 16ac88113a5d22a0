"""The verdict on nodes while gateways disagree or fall silent, and while leaders change."""

import os
import signal
import time

import pytest
from adapters import AdapterCluster
from launcher import ROOT, eventually
from sick_nodes import Payments

QUICK = ["--health-interval=1s", "--health-timeout=1s"]


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "sdk/python/src")
    with AdapterCluster(tmp_path) as cluster:
        yield cluster


def stays(read, expected, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert read() == expected
        time.sleep(0.2)


def test_with_default_checks_a_node_leaves_and_returns_within_15_seconds(own):
    pay = Payments(own)
    pay.start_gateway()
    pay.start_gateway()
    for health, expected in [(503, {pay.sick.address}), (200, set())]:
        pay.sick.health = health
        began = time.monotonic()
        eventually(lambda: {node.address for node in pay.view.nodes if node.is_unhealthy}, expected, 15)
        print(f"{health}: {time.monotonic() - began:.1f} s")


def test_only_current_reports_vote(own):
    """A frozen gateway is as silent as one behind a partition."""
    pay = Payments(own)
    _, attentive = pay.start_gateway(*QUICK)
    _, passing = pay.start_gateway(*QUICK, "--health-expected-status=503")
    pay.sick.health = 503
    stays(pay.marked, set(), 5)

    os.kill(passing.pid, signal.SIGSTOP)
    eventually(pay.marked, {pay.sick.address})
    os.kill(attentive.pid, signal.SIGSTOP)
    eventually(pay.marked, set())
    os.kill(attentive.pid, signal.SIGCONT)
    eventually(pay.marked, {pay.sick.address})


def test_a_gateway_does_not_vote_on_a_node_that_it_has_not_reached_since_its_registration(own):
    pay = Payments(own)
    pay.start_gateway(*QUICK)
    pay.sick.close()
    eventually(pay.marked, {pay.sick.address})

    own.register("pay", pay.sick)
    stays(pay.marked, set(), 12)


def test_the_verdict_outlasts_leaders_and_follows_the_node_meanwhile(own):
    def marked():
        return {node.address for node in pay.view.nodes if node.is_unhealthy}

    pay = Payments(own)
    pay.start_gateway(*QUICK)
    pay.sick.health = 503
    eventually(marked, {pay.sick.address})
    revision = own.nodes("pay")[pay.sick.address]["mod_revision"]

    for _ in range(2):
        own.kill_member(own.leader())
        stays(marked, {pay.sick.address}, 10)
        own.start()
    assert own.nodes("pay")[pay.sick.address]["mod_revision"] == revision

    # The old leader is cut off, and must not restore its verdict when it returns.
    frozen = own.members[own.leader()]
    os.kill(frozen.pid, signal.SIGSTOP)
    pay.sick.health = 200
    eventually(marked, set())
    os.kill(frozen.pid, signal.SIGCONT)
    stays(marked, set(), 6)
