"""Follows docs/deploy.md: an application from its second day to its removal."""

import re
import shlex

from lab import HERE, HOST, eventually, run
from test_getting_started import QUICK_ROLLOUTS

COMMAND = "-- python3 app.py"
STATE = "/var/lib/kenger-app-shop"
SECRET = 'a $b "c" 5% \\n'


def upload(machine, version, mode="good"):
    directory = machine.upload(version, mode)
    machine.copy(HERE / "server.py", f"{directory}/app.py")
    return directory


def deploy(machine, version, flags="", mode="good", **options):
    return machine.sh(f"cd {upload(machine, version, mode)}; kenger deploy shop --version {version} {flags}", **options)


def serves(machine, body):
    eventually(f"{body} serves", lambda: machine.lab.get(machine) == body)


def runs(machine, *instances):
    eventually(f"only {instances} run", lambda: machine.versions()[0] == set(instances), machine.versions)


def status(machine, name):
    return re.search(rf"^{name}  +(.*)", machine.sh("kenger app status shop"), re.MULTILINE)[1]


def programs(machine):
    return set(machine.sh("pgrep -f '^[^ ]*python3 app.py'", code=None).split())


def drop_in(machine, setting):
    directory = "/etc/systemd/system/kenger-app-shop@.service.d"
    machine.sh(
        f"mkdir -p {directory}; printf '[Service]\\n{setting}\\n' > {directory}/own.conf; systemctl daemon-reload"
    )


def test_an_application_with_a_migration_and_a_worker(lab, machine):
    assert "add `-- PROGRAM`" in deploy(machine, "v1", code=64)
    before = shlex.quote('test -n "$SECRET" && cat release.txt >> "$STATE_DIRECTORY/migrations"')
    flags = f"-e SECRET={shlex.quote(SECRET)} --before {before} --worker 'jobs=python3 app.py worker'"
    deploy(machine, "v1", f"{flags} {COMMAND}")
    machine.sh(QUICK_ROLLOUTS)
    serves(machine, "v1")
    machine.sh("kenger app logs shop --follow > /var/tmp/followed 2>&1 &")

    with lab.load(machine):
        releases(machine)
        restarts(machine)
        variables(machine)
    one_off_commands(machine)

    machine.reboot()
    serves(machine, "v2")
    runs(machine, "v2", "v2:worker-jobs")
    deploy(machine, "v5", f"--now {COMMAND}")
    runs(machine, "v5", "v5:worker-jobs")
    assert machine.sh(f"tail -n 1 {STATE}/migrations") == "v5 good\n"
    removal(machine)


def releases(machine):
    assert "warning" not in deploy(machine, "v2")
    runs(machine, "v2", "v2:worker-jobs")
    assert machine.sh(f"cat {STATE}/migrations") == "v1 good\nv2 good\n"
    assert "finished the last job of v1" in machine.sh("kenger app logs shop --worker jobs --since 1h")
    assert "serving v1" not in machine.sh("kenger app logs shop --version v2")
    assert "--worker jobs" in machine.sh("kenger app logs shop --worker job", code=66)
    assert "--version v2" in machine.sh("kenger app logs shop --version 2", code=66)
    assert "serving v2" in machine.sh("cat /var/tmp/followed")

    assert "no such table" in deploy(machine, "v3", "--before 'echo no such \"table\"; false'", code=76)
    machine.sh("mkfifo /tmp/terminal")
    early = ">/tmp/terminal 2>&1 & { grep -m 1 ^starting; kill -INT $!; cat; } </tmp/terminal; wait $!"
    assert "was interrupted" in deploy(machine, "v3", f"--before 'sleep 999' {early}", code=76)
    assert "the queue is unknown" in deploy(machine, "v4", mode="bad-worker", code=76)
    runs(machine, "v2", "v2:worker-jobs")
    assert (status(machine, "variables"), status(machine, "rollback to")) == ("SECRET", "v1, with --version")
    assert re.search(r"healthy on port \d+; worker jobs: running", machine.sh("kenger app list"))


def restarts(machine):
    before = programs(machine)
    migrations = machine.sh(f"cat {STATE}/migrations")
    upload(machine, "v2", "crashes")
    assert "the settings are invalid" in machine.sh("kenger app restart shop", code=76)
    assert programs(machine) == before

    upload(machine, "v2")
    machine.sh("kenger app restart shop")
    runs(machine, "v2", "v2:worker-jobs")
    assert len(programs(machine) - before) == 2
    assert machine.sh(f"cat {STATE}/migrations") == migrations


def variables(machine):
    assert "only [SECRET]" in machine.sh("kenger app set shop --unset SECERT", code=66)
    assert "v2-env1 was rolled back" in machine.sh("kenger app set shop SUFFIX=broken", code=76)
    assert "shop v2-env2 serves" in machine.sh("kenger app set shop SUFFIX=! --now")
    serves(machine, "v2!")
    machine.sh("kenger deploy shop --rollback")
    serves(machine, "v2")
    runs(machine, "v2", "v2:worker-jobs")


def one_off_commands(machine):
    drop_in(machine, "Environment=DROP_IN=1")
    script = shlex.quote("id -un; pwd; printenv SECRET DROP_IN; cat; exit 3")
    output = machine.sh(f"echo input | kenger app run shop -- sh -c {script}", code=3)
    assert output.splitlines() == ["kenger-app-shop", "/srv/shop/v2", SECRET, "1", "input"]
    assert "/dev/pts/" in run("docker", "exec", "--tty", machine.name, "kenger", "app", "run", "shop", "tty")

    machine.sh(
        "kenger app run shop sleep 999 & until pgrep -fx 'sleep 999'; do sleep 0.2; done; kill $!; wait $!", code=130
    )
    machine.sh("pgrep -fx 'sleep 999'", code=1)


def removal(machine):
    token = machine.sh("cat /etc/kenger/apps/shop.token").strip()
    assert "--yes" in machine.sh("kenger app remove shop", code=64)
    machine.sh("kenger app remove shop --yes")
    assert machine.versions() == (set(), set())
    assert machine.sh("find /etc/kenger/apps /var/lib/kenger-deploy /var/lib/kenger-ports -type f") == ""
    assert machine.sh("find /etc/systemd -name 'kenger-app*.service'") == ""
    assert "revoked" in machine.sh(f"kengerctl --token {token} node list shop", code=77)

    machine.sh(f"test -e {STATE}/migrations; kenger app remove shop --yes --purge; test ! -e {STATE}")
    assert machine.json("namespace list") == []
    for command in ("status", "logs", "restart", "stop", "remove"):
        assert "not deployed" in machine.sh(f"kenger app {command} shop", code=66)


def test_an_application_that_locks_its_data(lab, machine):
    deploy(machine, "v1", COMMAND, "locks")
    serves(machine, "v1")
    with lab.load(machine):
        assert "add --stop-first" in deploy(machine, "v2", mode="locks", code=76)
        deploy(machine, "v2", f"--stop-first --on-failure rollback --before 'flock -n {STATE}/lock true'", "locks")
        assert machine.runs_only("v2")

        assert "starting v2 again" in deploy(machine, "v3", COMMAND, "crashes", code=76)
        interrupt = "& until pgrep -fx 'sleep 999'; do sleep 0.2; done; kill -INT $!; wait $!"
        assert "was interrupted" in deploy(machine, "v3", f"--before 'sleep 999' {interrupt}", "locks", code=76)
        machine.sh("pgrep -fx 'sleep 999'", code=1)
        assert machine.runs_only("v2")
        assert lab.get(machine) == "v2"

        machine.sh("kenger app restart shop")
        assert "add --version v1" in machine.sh("kenger deploy shop --rollback")
        machine.sh("kenger deploy shop --rollback --version v1")
        assert machine.runs_only("v1")

        # The SSH connection is lost while no version runs.
        machine.sh("mkfifo /tmp/terminal")
        hang_up = ">/tmp/terminal 2>&1 & grep -m 1 ^running /tmp/terminal; kill -HUP $!"
        before = f"--before 'until [ -e {STATE}/hung-up ]; do sleep 0.2; done; sleep 2'"
        deploy(machine, "v4", f"--on-failure rollback {before} {hang_up}; touch {STATE}/hung-up; wait $!", "locks")
        assert machine.runs_only("v4")

    assert "starting v4 again" in deploy(machine, "v5", mode="short-lived", code=76)

    # SIGKILL during a migration, and then a power cut.
    deploy(machine, "v6", f"--before 'sleep 999' {interrupt.replace('INT', 'KILL')}", "locks", code=137)
    assert "running --before" in machine.sh("kenger app list")
    assert "--before of v6 still runs" in deploy(machine, "v6", mode="locks", code=73)
    machine.cut_power()
    machine.boot()
    serves(machine, "v4")
    assert "withdrawing v6" in machine.sh("kenger deploy shop --rollback")
    assert "v4 stays" in machine.sh("kenger deploy shop --rollback")
    assert "no longer exists" in machine.sh("rm -r /srv/shop/v1; kenger app rollback shop --version v1", code=73)
    assert "directory is missing" in status(machine, "v1")

    machine.sh("kenger app remove shop --yes")
    assert "hold" not in machine.sh("kengerctl export")


def test_stopping_and_removing(lab, machine):
    neighbours = ("shop-2", "shop.static")
    for name in neighbours:
        machine.sh(f"cd {upload(machine, name)}; kenger deploy {name} --version v1 {COMMAND}")
    others = programs(machine)
    deploy(machine, "v1", f"--health-path /up --user kenger-app-shop-2 {COMMAND}")
    assert status(machine, "health-path") == "/up"
    listed = machine.sh("kengerctl backup saved; kenger restore saved --dry-run")
    assert re.findall(r"kenger deploy (\S+) --", listed)[-1] == "shop"
    deploy(machine, "v2", f"--now --user kenger-app-shop {COMMAND}")
    assert (status(machine, "health-path"), status(machine, "user")) == ("/up", "kenger-app-shop")

    deploy(machine, "v3", ">/dev/null 2>&1 & echo $! > /tmp/pid")
    eventually("the rollout has begun", lambda: "v2 to v3" in status(machine, "last rollout"))
    assert "--replace" in deploy(machine, "v3", "-e A=1", code=73)
    machine.sh("kill $(cat /tmp/pid); kenger app stop shop; kenger app start shop")
    assert re.search("aborted|rolled back", status(machine, "last rollout"))
    serves(machine, "v2")

    machine.sh("kenger app stop shop")
    assert "replaces it without a comparison" in deploy(machine, "v4", "-e SUFFIX=broken")
    machine.sh("kenger deploy shop --rollback")
    assert lab.get(machine) == "v2"
    upload(machine, "v2", "edited")
    output = machine.sh("kenger app set shop 'A=${B}' PORT=3000 --now")
    for warning in ("also releases the files", "A is not substituted", "instead of your value"):
        assert warning in output

    # A name that has lost, the same one, and a new one.
    for version in ("v3", "v3", "v5"):
        machine.sh("kenger app remove shop --yes")
        assert "warning" not in deploy(machine, version, COMMAND)
        assert lab.get(machine) == version

    deploy(machine, "v6", f"--now {COMMAND} /srv/shop/v6-data /srv/shop/v7/public")
    deploy(machine, "v7", "--now")
    assert "would use the old files" in deploy(machine, "v8", code=64)

    machine.sh("kenger app remove shop --yes --purge")
    assert programs(machine) == others
    for name in neighbours:
        machine.sh(f"kenger app run {name} kengerctl node list {name}")


def test_faults(machine):
    deploy(machine, "v1", COMMAND)
    serves(machine, "v1")
    failures_change_nothing(machine)
    long_download(machine)
    hang(machine)
    power_cut(machine)


def failures_change_nothing(machine):
    before = machine.json("namespace list")[0]["split"]
    machine.sh("kenger app stop shop")
    deploy(machine, "v2", "--now --on-failure rollback -- false", code=76)
    assert machine.json("namespace list")[0]["split"] == before
    machine.sh(f"kenger app start shop; {QUICK_ROLLOUTS}")
    with machine.lab.load(machine):
        assert "was rolled back" in deploy(machine, "broken", "-e SUFFIX=broken", code=76)

    machine.sh("kengerctl rollout start shop --to other --manual")
    goes_back = "--on-failure rollback --start-timeout"
    assert "--health-timeout" in deploy(machine, "v2", f"--replace {goes_back} 20s", "slow", code=76)
    assert "--before" in deploy(machine, "v2", f"--now {goes_back} 2s -- sleep 60", code=76)
    assert status(machine, "last rollout") == "v1 to other, waiting"
    assert machine.runs_only("v1")


def long_download(machine):
    # systemd's timeout must not end the drain either.
    drop_in(machine, "TimeoutStopSec=15")
    machine.sh(f"curl -skN https://{HOST}/download > /var/tmp/download 2>&1 &")
    eventually("the download has begun", lambda: machine.sh("cat /var/tmp/download"))
    assert "when its requests have finished, within 5m" in deploy(machine, "v2", "--now --hang-timeout 10s")

    machine.sh(f"touch {STATE}/finish")
    runs(machine, "v2")
    assert machine.sh("cat /var/tmp/download").endswith(".v1")


def hang(machine):
    (program,) = programs(machine)
    machine.sh(f"touch {STATE}/outage; sleep 20")
    eventually("the outage shows", lambda: "unhealthy" in status(machine, "v2"))
    assert programs(machine) == {program}

    machine.sh(f"rm {STATE}/outage; kill -STOP {program}")
    eventually("the program is restarted", lambda: programs(machine) - {program})
    serves(machine, "v2")


def power_cut(machine):
    def port(namespace):
        return machine.json(f"node list {namespace}")[0]["port"]

    # Gives the shop the port that the blog prefers.
    deploy_blog = f"cd {upload(machine, 'blog')}; kenger deploy blog --version v1 {COMMAND}"
    machine.sh(deploy_blog)
    contested = port("blog")
    machine.sh(f"kenger app remove blog --yes; echo shop v3 > /var/lib/kenger-ports/{contested}")
    deploy(machine, "v3", "--now")
    runs(machine, "v3")
    machine.sh(deploy_blog)
    assert port("shop") == contested
    blog = port("blog")

    # Only the blog and the gateway come back.
    machine.sh("systemctl disable kenger-app-shop@v3; systemctl mask kenger-member")
    machine.cut_power()
    machine.boot()
    eventually("the blog has its port", lambda: machine.sh(f"curl -s 127.0.0.1:{blog}", code=None) == "blog")
    assert machine.lab.get(machine) != "blog"
    assert status(machine, "version") == "v3"
    assert "are in use" in machine.sh(f"kenger run --ns other --port {contested}-{contested} -- true", code=69)
    # Nobody confirms this drain.
    machine.sh("kenger app stop blog", timeout=120)


def test_a_loop_over_three_machines(lab, machine):
    flags = f"--worker 'jobs=python3 app.py worker' {COMMAND}"
    machines = [machine, lab.add_machine(), lab.add_machine()]
    for other in machines[1:]:
        other.install()
        other.sh(machine.sh("kenger invite --role app --ns shop 2>/dev/null"))
    assert "separate" not in deploy(machine, "v1", flags)
    assert "warning: shop also runs on" in deploy(machines[1], "v1", flags)
    assert "requests see different data" in deploy(machines[2], "v1", f"--before 'touch {STATE}/db' {flags}")
    machine.sh(QUICK_ROLLOUTS)
    serves(machine, "v1")

    with lab.load(machine):
        for each in machines[:2]:
            assert "paused until you run this command on" in deploy(each, "v2")
        assert "paused" in deploy(machine, "v2")
        assert machine.json("rollout list shop")[0]["rollouts"][0]["step"] == 0
        assert all("v1" in each.versions()[0] for each in machines)
        assert "done, v2 has replaced v1" in deploy(machines[2], "v2")
        assert len(machine.json("rollout list shop")[0]["rollouts"]) == 1

        # A failure on one machine ends the rollout on all.
        deploy(machine, "v3")
        deploy(machines[1], "v3", mode="crashes", code=76)
        for each in machines:
            runs(each, "v2", "v2:worker-jobs")

        machines[2].sh("kenger app remove shop --yes --purge")
        machine.sh("kenger app set shop SUFFIX=!")
        assert "joining v2-env1" in machines[1].sh("kenger app set shop SUFFIX=!")
        runs(machine, "v2-env1", "v2-env1:worker-jobs")
