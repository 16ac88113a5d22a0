"""No old version starts on data that a job or a newer version may have changed, and no migration is killed."""

import re

import pytest
from lab import HOST, Machine, eventually
from test_app import COMMAND, STATE, deploy, runs, serves, status, upload
from test_getting_started import QUICK_ROLLOUTS
from test_habits import ROLLBACK

# It migrates until the test lets it finish, and notes each start.
SLOW = (
    f"--start-timeout 2s -- sh -c 'echo $$ >> {STATE}/starts; "
    f"until [ -e {STATE}/migrated ]; do sleep 0.2; done; exec python3 app.py'"
)
# Fails without the variable, after it has changed the data.
NEEDS_KEY = f"-- sh -c 'touch {STATE}/renamed; test -n \"$KEY\" && exec python3 app.py'"


def starts_of(machine: Machine, version: str) -> int:
    return machine.sh(f"kenger app logs shop --version {version} --since 1h").count(f"serving {version}")


def is_down(machine: Machine, output: str, restarting: str | None = None) -> None:
    assert "The site is down" in output
    assert f"go back: {ROLLBACK}" in output
    assert ("keeps restarting" in output, "kenger app stop shop" in output) == (bool(restarting),) * 2
    assert machine.runs_only(restarting) if restarting else machine.versions() == (set(), set())
    assert f"`{ROLLBACK}`" in pauses(machine)


def pauses(machine: Machine) -> str:
    """Returns the cluster's problem of a paused deployment, with its remedy."""
    status = machine.sh("kengerctl cluster status", code=None)
    return "".join(re.findall(r"the deployment of .*\n.*", status))


@pytest.fixture
def shop(machine: Machine) -> Machine:
    deploy(machine, "v1", f"--stop-first {COMMAND}")
    serves(machine, "v1")
    return machine


def test_the_old_version_stays_stopped_until_a_rollback(shop: Machine) -> None:
    deploy(shop, "v2")
    is_down(shop, deploy(shop, "v3", NEEDS_KEY, code=75), "v3")
    assert "shop v3 is paused: it exited before it passed its health check" in pauses(shop)
    shop.power_off()
    shop.boot(waits_for_units=False)
    eventually("the problem is still listed", lambda: pauses(shop))
    eventually("v3 restarts", lambda: shop.runs_only("v3"))
    for command in ("start", "restart"):
        assert ROLLBACK in shop.sh(f"kenger app {command} shop", code=73)
    assert "until a deployment or a rollback" in shop.sh("kenger app stop shop")
    assert shop.versions() == (set(), set())
    assert (status(shop, "version"), status(shop, "rollback to")) == ("v3", "v2")

    # Neither a repetition nor a later declaration covers the data of v3.
    is_down(shop, deploy(shop, "v3", code=75), "v3")
    is_down(shop, deploy(shop, "v4", "--wait --on-failure rollback", code=75), "v4")
    assert starts_of(shop, "v2") == 1

    upload(shop, "v2", "crashes")
    shop.sh(f"{ROLLBACK} --force", code=76)
    shop.sh("kenger app start shop", code=73)
    upload(shop, "v2")

    shop.sh(ROLLBACK)
    assert not pauses(shop)
    assert "v2 stays" in shop.sh(ROLLBACK)
    assert shop.runs_only("v2")
    assert shop.lab.get(shop) == "v2"
    assert "v4" not in shop.sh("kenger app status shop; ls /var/lib/kenger-deploy /etc/systemd/system").replace(
        status(shop, "last rollout"), ""
    )
    shop.sh("kenger app restart shop")


def test_a_version_that_exits_is_restarted(shop: Machine) -> None:
    exits_once = f"-- sh -c 'mkdir {STATE}/started && exit 1; exec python3 app.py'"
    with shop.lab.load(shop):
        assert "shop v2 serves" in deploy(shop, "v2", exits_once)

    needs_database = f"-- sh -c 'test -e {STATE}/database && exec python3 app.py'"
    is_down(shop, deploy(shop, "v3", needs_database, code=75), "v3")
    shop.sh(f"touch {STATE}/database")
    serves(shop, "v3")
    eventually("the problem has ended", lambda: not pauses(shop))
    assert (status(shop, "rollback to"), starts_of(shop, "v2")) == ("v2", 1)

    # The same version can be corrected in place.
    deploy(shop, "v4", NEEDS_KEY, code=75)
    assert "which has not started" in deploy(shop, "v4", "-e KEY=1")
    assert (shop.lab.get(shop), pauses(shop)) == ("v4", "")


def test_a_change_of_a_variable_does_not_start_a_paused_version_that_is_held(shop: Machine) -> None:
    deploy(shop, "v2", NEEDS_KEY, code=75)
    shop.sh("kenger app stop shop")
    assert "add --now" in shop.sh("kenger app set shop KEY=1", code=73)
    assert shop.versions() == (set(), set())

    shop.sh("kenger app set shop KEY=1 --now")
    serves(shop, "v2")


def test_a_failed_change_of_a_variable_goes_back(shop: Machine) -> None:
    deploy(shop, "v2", f"-e KEY=1 {NEEDS_KEY}")
    with shop.lab.load(shop):
        assert "starting v2 again" in shop.sh("kenger app set shop KEY=", code=76)
    assert shop.runs_only("v2")
    assert not pauses(shop)


def test_an_application_without_a_port_stops_first(machine: Machine) -> None:
    def bot(version: str, script: str, code: int = 0) -> str:
        machine.write(f"{upload(machine, version)}/bot.sh", f"set -e; cd {STATE}; {script}")
        return deploy(machine, version, "--worker 'bot=sh bot.sh'", code=code)

    machine.sh(f"kengerctl route delete {HOST}")
    # It erases what its model lacks, and its job outlasts the drain of --stop-first.
    finishes = "trap 'sleep ${JOB:-0}; touch finished; exit' TERM; while :; do sleep 1 & wait; done"
    bot("v1", f'test -z "$BAD"; rm -f renamed; touch notes; {finishes}')
    assert "starting v1 again" in machine.sh("kenger app set shop BAD=1", code=76)
    machine.sh(f"kenger app set shop JOB=40; rm {STATE}/finished")

    output = bot("v2", "test -e finished; [ -e renamed ] || mv notes renamed; exit 1", code=75)
    assert ("v1-env1 stays stopped" in output, "site" in output) == (True, False)
    assert "shop v2 is paused: it failed, because its worker bot crashed" in pauses(machine)
    machine.reboot()
    runs(machine, "v2", "v2:worker-bot")
    assert machine.sh(f"ls {STATE}").split() == ["finished", "renamed"]

    bot("v3", "mv renamed notes; exec sleep infinity")
    runs(machine, "v3", "v3:worker-bot")
    assert not pauses(machine)


def test_a_pause_ends_when_a_worker_recovers(machine: Machine) -> None:
    machine.sh(f"kengerctl route delete {HOST}")
    deploy(machine, "v1", "--worker 'bot=sleep infinity'")
    deploy(machine, "v2", f"--worker 'bot=test -e {STATE}/queue && exec sleep infinity'", code=75)
    assert "its worker bot crashed" in pauses(machine)

    machine.sh(f"touch {STATE}/queue")
    eventually("the problem has ended", lambda: not pauses(machine))
    eventually("v2 is proven", lambda: status(machine, "rollback to") == "v1")
    runs(machine, "v2", "v2:worker-bot")


def test_a_pause_ends_when_a_worker_has_recovered_without_the_registry(machine: Machine) -> None:
    machine.sh(f"kengerctl route delete {HOST}")
    deploy(machine, "v1", "--worker 'bot=sleep infinity'")
    deploy(machine, "v2", f"--worker 'bot=test -e {STATE}/queue && exec sleep infinity'", code=75)

    machine.sh(f"systemctl stop kenger-member; touch {STATE}/queue")
    log = "journalctl --unit=kenger-resume-shop"
    eventually("the resumption has failed", lambda: "status=69" in machine.sh(log))
    machine.sh("systemctl start kenger-member")
    eventually("the pause has ended", lambda: "paused-" not in machine.sh("ls /var/lib/kenger-deploy"))
    eventually("the problem has ended", lambda: not pauses(machine))


def test_a_rollback_after_several_failures_returns_to_the_version_that_has_worked(machine: Machine) -> None:
    machine.sh(f"kengerctl route delete {HOST}")
    deploy(machine, "v1", "--worker 'bot=sleep infinity'")
    deploy(machine, "v2", "--worker bot=false", code=75)
    deploy(machine, "v3", "--before false", code=75)
    deploy(machine, "v4", code=75)

    machine.sh(ROLLBACK)
    runs(machine, "v1", "v1:worker-bot")
    assert not pauses(machine)


def test_a_typo_in_the_file_of_a_workers_variables(machine: Machine) -> None:
    machine.sh(f"kengerctl route delete {HOST}")
    deploy(machine, "v1", "--worker 'bot=sleep infinity'")
    directory = upload(machine, "v2")
    worker = "--worker 'bot=test $KEY = right && exec sleep infinity'"
    command = f"cd {directory}; kenger deploy shop --version v2 --env-file config.env {worker}"

    machine.write(f"{directory}/config.env", "KEY=wrong")
    machine.sh(command, code=75)
    machine.write(f"{directory}/config.env", "KEY=right")
    machine.sh(command)
    assert not pauses(machine)

    # The file is no code, so the version may return.
    machine.write(f"{directory}/config.env", "KEY=wrong")
    assert "starting v2 again" in machine.sh(f"kenger app set shop --env-file {directory}/config.env", code=76)
    runs(machine, "v2", "v2:worker-bot")


def test_a_version_that_exits_slowly_is_not_said_to_migrate(shop: Machine) -> None:
    output = deploy(shop, "v2", "--start-timeout 8s -- sh -c 'sleep 5; exit 1'", code=75)
    assert "exited before it passed" in output
    is_down(shop, output, "v2")


def test_a_command_that_is_killed_during_the_drain_becomes_a_problem(machine: Machine) -> None:
    finishes = f'trap "touch {STATE}/draining; sleep 9; exit" TERM; while :; do sleep 1 & wait; done'
    deploy(machine, "v1", f"--stop-first --drain-timeout 10s --worker 'bot={finishes}' {COMMAND}")
    machine.start(f"kenger deploy shop --version v2 --dir {upload(machine, 'v2')} --start-timeout 9s")
    eventually("v1 drains", lambda: "draining" in machine.sh(f"ls {STATE}"))
    machine.sh("kill -KILL $(pgrep -f '^kenger deploy')")

    eventually("the cluster names the pause", lambda: "the command was cut off" in pauses(machine))
    machine.sh(ROLLBACK)
    runs(machine, "v1", "v1:worker-bot")
    assert not pauses(machine)


def test_a_command_that_is_killed_during_the_start_becomes_a_problem(shop: Machine) -> None:
    directory = upload(shop, "v2")
    slow = f"-- sh -c 'touch {STATE}/started; exec sleep infinity'"
    shop.start(f"kenger deploy shop --version v2 --dir {directory} --drain-timeout 1s --start-timeout 9s {slow}")
    eventually("v2 migrates", lambda: "started" in shop.sh(f"ls {STATE}"))
    shop.sh("kill -KILL $(pgrep -f '^kenger deploy')")
    assert not pauses(shop)

    eventually("the cluster names the pause", lambda: "the command was cut off" in pauses(shop))
    shop.sh("kenger app remove shop --yes")
    assert not pauses(shop)


def test_a_declaration_outlasts_its_own_deployment_and_a_rollback(shop: Machine) -> None:
    deploy(shop, "v2")
    deploy(shop, "v3", "--on-failure rollback", "crashes", code=76)
    assert "starting v2 again" in deploy(shop, "v4", mode="crashes", code=76)
    assert "warning" not in shop.sh(f"{ROLLBACK} --version v1")
    assert (status(shop, "version"), status(shop, "on-failure")) == ("v1", "rollback")
    assert "--on-failure=rollback" in shop.sh("kengerctl backup saved; kenger restore saved --dry-run --drop-tokens")


def test_a_variable_fixes_the_new_version_after_its_job_has_failed(shop: Machine) -> None:
    before = f"--before 'echo half >> {STATE}/log; test -n \"$KEY\" && echo done >> {STATE}/log'"
    is_down(shop, deploy(shop, "v2", before, code=75))
    assert shop.sh("kenger app run shop pwd") == "/srv/shop/v2\n"

    assert "shop v2-env1 serves" in shop.sh("kenger app set shop KEY=1")
    assert shop.sh(f"cat {STATE}/log").split() == ["half", "half", "done"]
    assert (shop.lab.get(shop), starts_of(shop, "v1")) == ("v2", 1)
    assert status(shop, "rollback to") == "v1"


@pytest.mark.parametrize("reboots", [False, True])
def test_a_slow_version_keeps_running_and_then_serves(shop: Machine, reboots: bool) -> None:
    output = deploy(shop, "v2", SLOW, code=75)
    assert "The site is down\nv2 keeps running" in output
    assert shop.sh("systemctl show --value -p TimeoutStartUSec kenger-app-shop@v2") == "infinity\n"
    if reboots:
        shop.cut_power()
        shop.boot(waits_for_units=False)
        eventually("v2 starts again", lambda: len(shop.sh(f"cat {STATE}/starts").split()) == 2)
    else:
        assert "runs already" in deploy(shop, "v2", SLOW, code=75)

    shop.sh(f"touch {STATE}/migrated")
    serves(shop, "v2")
    eventually("the deployment is complete", lambda: status(shop, "last rollout") == "v1 to v2, done")
    eventually("the pause has ended", lambda: "stays stopped" not in status(shop, "v2"))
    eventually("the problem has ended", lambda: not pauses(shop))
    assert shop.runs_only("v2")
    assert (len(shop.sh(f"cat {STATE}/starts").split()), starts_of(shop, "v1")) == (1 + reboots, 1)
    assert shop.sh("systemctl show --value -p TimeoutStartUSec kenger-app-shop@v2") == "5min\n"
    shop.sh(ROLLBACK)
    serves(shop, "v1")


def test_a_version_that_is_still_starting_can_be_replaced(shop: Machine) -> None:
    deploy(shop, "v2", SLOW, code=75)
    shop.sh(ROLLBACK)
    assert shop.runs_only("v1")

    deploy(shop, "v3", SLOW, code=75)
    deploy(shop, "v4", f"--start-timeout 1m {COMMAND}")
    assert shop.runs_only("v4")
    assert (shop.lab.get(shop), status(shop, "rollback to")) == ("v4", "v1")


def test_a_slow_version_beside_the_old_one(machine: Machine) -> None:
    assert "none to go back to" in deploy(machine, "v1", SLOW, code=75)
    machine.power_off()
    machine.boot(waits_for_units=False)
    eventually("the boot ends", lambda: machine.sh("systemctl is-active multi-user.target", code=None) == "active\n")
    started = machine.sh("systemctl show --property=InvocationID kenger-app-shop@v1")
    machine.sh("echo rewritten > /srv/shop/v1/schema.rb; echo >> /srv/shop/v1/app.py")
    assert "have changed since its start" in machine.sh("kenger deploy shop --version v1 --dir /srv/shop/v1", code=75)
    assert "add --replace" in deploy(machine, "v1", f"--start-timeout 1m {COMMAND}", code=73)
    assert machine.sh("systemctl show --property=InvocationID kenger-app-shop@v1") == started

    assert "which has not started" in deploy(machine, "v1", f"--replace --start-timeout 1m {COMMAND}")
    machine.sh(QUICK_ROLLOUTS)
    serves(machine, "v1")

    with machine.lab.load(machine):
        assert "The site is up, with v1\nv2 keeps running" in deploy(machine, "v2", f"--now {SLOW}", code=75)
        machine.sh(f"touch {STATE}/migrated")
        runs(machine, "v2")
        eventually("the resumption has ended", lambda: not machine.sh("pgrep -f 'app [r]esume'", code=None))

        machine.sh(f"rm {STATE}/migrated")
        deploy(machine, "v3", code=75)
        assert "v3 is still starting" in machine.sh("kenger app set shop LEVEL=debug", code=73)
        deploy(machine, "v4", "--wait", code=75)
        runs(machine, "v2", "v4")
        machine.sh(f"touch {STATE}/migrated")
        runs(machine, "v4")
    assert status(machine, "last rollout") == "v2 to v4, done"


def test_a_version_whose_worker_crashes_serves(shop: Machine) -> None:
    output = deploy(shop, "v2", "--worker 'jobs=python3 app.py worker'", "bad-worker", code=75)
    assert "The site is up, with v2\nv1 stays stopped" in output
    serves(shop, "v2")
    shop.sh(ROLLBACK)
    assert shop.runs_only("v1")
    assert shop.lab.get(shop) == "v1"


def test_a_stopped_application_and_a_killed_command(machine: Machine) -> None:
    deploy(machine, "v1", COMMAND)
    machine.sh("kenger app stop shop")
    is_down(machine, deploy(machine, "v2", "--before false", code=75))
    machine.sh("kenger app start shop", code=73)
    machine.sh(ROLLBACK)
    serves(machine, "v1")

    slow = SLOW.replace("2s", "1m")
    machine.start(f"kenger deploy shop --version v3 --dir {upload(machine, 'v3')} --stop-first {slow}")
    eventually("v3 migrates", lambda: "starts" in machine.sh(f"ls {STATE}"))
    machine.sh(f"kill -KILL $(pgrep -f '^kenger deploy'); touch {STATE}/migrated")
    eventually("the deployment is complete", lambda: status(machine, "last rollout") == "v1 to v3, done")
    assert machine.runs_only("v3")


def test_a_declaration_lets_every_failure_go_back(shop: Machine) -> None:
    with shop.lab.load(shop):
        assert "starts again if v2 fails" in deploy(shop, "v2", "--on-failure rollback")
        for flags in (NEEDS_KEY, "--before false", SLOW):
            assert "starting v2 again" in deploy(shop, "v3", flags, code=76)
            assert shop.runs_only("v2")
    assert status(shop, "on-failure") == "rollback"
    is_down(shop, deploy(shop, "v3", f"--on-failure pause {NEEDS_KEY}", code=75), "v3")


def test_a_failure_before_anything_new_has_run_goes_back(shop: Machine) -> None:
    shop.sh("mkfifo /tmp/terminal")
    # The open download delays the stop, so that the interruption precedes the job.
    shop.sh("curl -skN https://shop.example.com/download > /var/tmp/download 2>&1 &")
    eventually("the download has begun", lambda: shop.sh("cat /var/tmp/download"))
    interrupt = f"{{ grep -m 1 ^stopping; kill -INT $!; sleep 1; touch {STATE}/finish; cat; }} </tmp/terminal; wait $!"
    output = deploy(shop, "v2", f"--before 'touch {STATE}/ran' >/tmp/terminal 2>&1 & {interrupt}", code=76)
    assert "starting v1 again" in output
    assert "ran" not in shop.sh(f"ls {STATE}")
    assert shop.runs_only("v1")
