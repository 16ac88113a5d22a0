"""A reboot, a power cut or an upgrade of the package interrupts a deployment."""

import pytest
from lab import Machine, eventually
from test_app import COMMAND, STATE, deploy, serves, status, upload
from test_getting_started import QUICK_ROLLOUTS
from test_habits import CURRENT, switch_link

# A start runs this file first, once a test has written it.
HOOK = f"{STATE}/hook"
WITH_HOOK = f"-- sh -c 'test ! -e {HOOK} || . {HOOK}; exec python3 app.py'"
SHUTDOWNS = pytest.mark.parametrize("shut_down", [Machine.power_off, Machine.cut_power])


def begin(machine, version, flags):
    return machine.start(f"kenger deploy shop --version {version} --dir {upload(machine, version)} {flags}")


def wait_for_sleep(machine):
    eventually("the version is busy", lambda: machine.sh("pgrep -fx 'sleep 999'", code=None))


def policy(machine):
    return machine.sh("kengerctl -q export | grep hold")


def verdict(machine):
    def last_rollout():
        return machine.json("rollout list shop")[0]["rollouts"][0]

    eventually("the rollout ends", lambda: last_rollout()["state"] in ("done", "rolled_back"), last_rollout)
    return last_rollout()["state"], last_rollout()["reason"]


@pytest.fixture
def shop(machine):
    deploy(machine, "v1", COMMAND)
    machine.sh(QUICK_ROLLOUTS)
    serves(machine, "v1")
    return machine


@SHUTDOWNS
def test_the_next_deployment_clears_what_a_stop_first_release_has_left(shop, shut_down):
    shop.sh("kengerctl policy set shop --hold-timeout 7s")
    before = policy(shop)
    for stable, cut_off, flags, following, following_flags in [
        ("v1", "v2", "--before 'sleep 999'", "v3", ""),
        ("v3", "v4", "-- env sleep 999", "v5", "--wait"),
        ("v5", "v6", "--before 'sleep 999'", "v6", ""),
    ]:
        begin(shop, cut_off, f"--stop-first --on-failure rollback {flags}")
        wait_for_sleep(shop)
        assert policy(shop) != before
        shut_down(shop)
        shop.boot()
        serves(shop, stable)

        with shop.lab.load(shop):
            assert f"{following} has replaced {stable}" in deploy(shop, following, following_flags)
        assert policy(shop) == before


@SHUTDOWNS
def test_a_reboot_during_a_stop_first_release_starts_no_old_version(shop, shut_down):
    shop.sh("kengerctl policy set shop --hold-timeout 7s")
    before = policy(shop)
    # The new version starts at boot once its job has succeeded.
    for version, flags, started in [("v2", "--before 'sleep 999'", set()), ("v3", "-- env sleep 999", {"v3"})]:
        begin(shop, version, f"--stop-first {flags}")
        wait_for_sleep(shop)
        shut_down(shop)
        shop.boot(waits_for_units=not started)
        if started:
            wait_for_sleep(shop)
        assert shop.versions() == (started, started)

        shop.sh("kenger app start shop", code=73)
        shop.sh("kenger deploy shop --rollback")
        assert shop.runs_only("v1")
        serves(shop, "v1")
        assert policy(shop) == before


def test_only_a_successful_stop_first_release_keeps_its_hold_timeout(shop):
    shop.sh("kengerctl policy set shop --hold-timeout 7s")
    before = policy(shop)
    with shop.lab.load(shop):
        deploy(shop, "v2", "--stop-first --on-failure rollback", "crashes", code=76)
        assert policy(shop) == before

        deploy(shop, "v3", "--stop-first --on-failure rollback")
        raised = policy(shop)
        deploy(shop, "v4", "--before false", code=76)
        assert policy(shop) == raised != before


def cut_off_a_switch(machine, version):
    machine.write(HOOK, "sleep 999")
    begin(machine, version, f"--now {WITH_HOOK}")
    wait_for_sleep(machine)
    machine.sh(f"rm {HOOK}; kill -KILL $(pgrep -f '^kenger deploy') $(pgrep -fx 'sleep 999')")
    eventually("the version is healthy", lambda: " healthy" in status(machine, version))


def test_a_switch_to_a_healthy_version_is_completed_unless_a_rollback_follows(shop):
    with shop.lab.load(shop):
        cut_off_a_switch(shop, "v2")
        assert "v2 is rolled back" in shop.sh("kenger deploy shop --rollback")
        assert status(shop, "last rollout") == "v1 to v2, aborted"

        cut_off_a_switch(shop, "v3")
        assert "v4 has replaced v3" in deploy(shop, "v4")


def reboot_during_a_rollout(machine, shut_down, hook, flags=""):
    machine.sh("kengerctl policy set shop --step-time 15s")
    begin(machine, "v2", f"{flags} {WITH_HOOK}").wait_for("step 1")
    eventually("the canary has its share", lambda: status(machine, "last rollout") == "v1 to v2, running")
    machine.write(HOOK, hook)
    shut_down(machine)
    machine.boot(waits_for_units=False)
    serves(machine, "v1")


@SHUTDOWNS
def test_a_slow_canary_gets_its_start_timeout(shop, shut_down):
    reboot_during_a_rollout(shop, shut_down, "sleep 40")
    with shop.lab.load(shop) as bodies:
        state, reason = verdict(shop)
    assert state == "done", reason
    assert set(bodies) == {"v1", "v2"}


def test_a_canary_that_crashes_after_a_reboot_is_rolled_back(shop):
    # The verdict cannot wait for this timeout.
    reboot_during_a_rollout(shop, Machine.power_off, "exit 1", "--start-timeout 1h")
    with shop.lab.load(shop):
        assert verdict(shop)[0] == "rolled_back"
    eventually("v2 has stopped itself", lambda: shop.runs_only("v1"))


def test_a_waiting_deployment_outlasts_an_upgrade_and_a_switch_of_its_link(shop):
    shop.sh("kengerctl rollout start shop --to other --manual")
    switch_link(shop, "v2")
    waiting = shop.start(f"kenger deploy shop --version v2 --dir {CURRENT} --wait --now").wait_for("waiting")
    switch_link(shop, "v3")
    shop.install("KENGER_TEST_DEB_NEXT")
    shop.sh("kengerctl rollout abort shop")
    waiting.result()
    serves(shop, "v2")
