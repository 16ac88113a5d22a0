"""`kenger deploy` decides by what it has recorded, on one machine and on two."""

import os
import re
import shlex

from lab import HOST, eventually, manual
from test_app import COMMAND, SECRET, STATE, deploy, programs, runs, serves, status, upload
from test_deploy import HOME
from test_getting_started import QUICK_ROLLOUTS

ROLLBACK = "kenger deploy shop --rollback"
# As Alembic, it fails on the schema of a later version.
MIGRATE = shlex.quote(f"cat release.txt >> {STATE}/schema; sort --check {STATE}/schema")
HASH = "$2b$12$AB./cd"


def test_rollbacks_and_a_restore(lab, machine):
    deploy(machine, "r0", f"--before {MIGRATE} -e KEY=old {COMMAND}")
    for version in ("r1", "r2"):
        deploy(machine, version, "--now")
    machine.sh(ROLLBACK)
    assert "| \tat Main" in deploy(machine, "r3", r"""--before 'printf "Error\n\tat Main\n"; false'""", code=76)
    assert "r1 stays" in machine.sh(ROLLBACK)
    serves(machine, "r1")

    assert "disorder" in machine.sh("kenger app set shop KEY=new --now --migrate", code=76)
    machine.sh("kenger app set shop KEY=new --now")
    assert "this changes KEY\n" in machine.sh(ROLLBACK)

    machine.write("/.env", f"DB=$STATE_DIRECTORY/db\nURL=\"file:${{DB}}\"\nHASH={HASH}\nRAW='$DB'\n")
    from_file = "kenger app set shop --now --env-file /.env"
    assert "line 1: DB has a reference" in machine.sh(from_file, code=64)
    machine.sh(f"{from_file} --expand-env KEY={shlex.quote(SECRET)}")
    restore(lab, machine)


def restore(lab, old):
    version = status(old, "version")
    latest = "cp /var/backups/kenger/*-latest.backup kenger.backup; kenger restore kenger.backup --dry-run"
    eventually("a backup follows", lambda: re.findall(r"--version=(\S+)", old.sh(latest, code=None)) == [version])
    old.sh("cp /etc/kenger/peer-secret /; ! grep -F AB./cd kenger.backup")
    tokens = old.sh("cd /etc/kenger; cat admin.token gateway.token apps/shop.token").split()
    old.cut_power()

    new = lab.add_server()
    for path in ("/kenger.backup", "/peer-secret"):
        old.send(path, new)
    upload(new, "r1")
    commands = re.findall(r"^  (kenger.*)", new.sh(manual("recovery", "Restore a lost server")), re.MULTILINE)
    assert "warning" not in new.sh("\n".join(commands))
    values = new.sh("kenger app run shop printenv URL HASH RAW KEY").splitlines()
    assert values == [f"file:{STATE}/db", HASH, "$DB", SECRET]
    for token in tokens:
        assert "revoked" in new.sh(f"kengerctl --token {token} node list shop", code=77)
    serves(new, "r1")


def test_a_deployment_after_a_restore_drops_nothing_unasked(lab, machine):
    deploy(machine, "v1", f"-e KEY=1 -e OLD=2 --worker 'jobs=python3 app.py worker' {COMMAND}")

    # Each server is restored from the backup of the previous one.
    for version, flags, values in [("v1", "", ["1", "2"]), ("v2", "--unset OLD", ["1"]), ("v3", "", ["1"])]:
        machine.sh("rm -f kenger.backup; kengerctl backup kenger.backup; cp /etc/kenger/peer-secret /")
        machine.cut_power()
        lost, machine = machine, lab.add_server()
        for path in ("/kenger.backup", "/peer-secret"):
            lost.send(path, machine)
        machine.sh(manual("recovery", "Restore a lost server"))

        deploy(machine, "broken", "-- false", code=76)
        assert "keeping the recovered" in deploy(machine, version, f"{flags} {COMMAND}")
        assert machine.sh("kenger app run shop -- sh -c 'echo $KEY $OLD'").split() == values
        runs(machine, version, f"{version}:worker-jobs")

    machine.sh("kenger app remove shop --yes")
    assert "recovered" not in machine.sh("ls /etc/kenger/apps")


def test_a_command_survives_reloads_of_systemd(machine):
    deploy(machine, "v1", COMMAND)
    # The command's unit waits for this one, so the reload comes before its start.
    machine.write("/etc/systemd/system/reload.service", "[Service]\nType=oneshot\nExecStart=systemctl daemon-reload\n")
    machine.write(
        "/etc/systemd/system/kenger-app-shop@.service.d/reload.conf",
        "[Unit]\nWants=reload.service\nAfter=reload.service\n",
    )
    machine.sh("systemctl daemon-reload")

    script = shlex.quote("""echo "$STATE_DIRECTORY/db" '100%h \\é' > $STATE_DIRECTORY/seen;\nfalse""")
    deploy(machine, "v2", f"--before {script}", code=76)
    assert machine.sh(f"cat {STATE}/seen") == f"{STATE}/db 100%h \\é\n"


def test_a_push_does_not_migrate_while_another_version_starts(machine):
    deploy(machine, "v1", COMMAND)
    machine.start(f"kenger deploy shop --version v2 --dir {upload(machine, 'v2')} -- sleep 99").wait_for("waiting")
    assert "v2 is still starting" in deploy(machine, "v3", "--before false", code=73)


def test_old_assets(machine):
    def release(version, flags=""):
        machine.write(f"{HOME}/site/{version}/dist/index.html", version)
        machine.write(f"{HOME}/site/{version}/dist/assets/{version}-B3x9Kq1z.js", version)
        return machine.sh(f"cd {HOME}/site/{version}; kenger deploy shop --version {version} --now {flags}")

    def has_chunk(version):
        return machine.lab.get(machine, path=f"/assets/{version}-B3x9Kq1z.js") == version

    release("v1", "-- kenger files dist")
    assert "v1 serves its assets" in release("v2")
    serves(machine, "v2")
    machine.sh("sleep 5")
    assert has_chunk("v1")

    release("v3", "-- kenger files dist ../v1/dist --immutable /assets")
    assert f"still refers to {HOME}/site/v1" in release("v4")
    runs(machine, "v3", "v4")
    machine.sh(f"rm -r {HOME}/site/v1")
    machine.reboot()
    serves(machine, "v4")
    assert [has_chunk(version) for version in ("v1", "v2", "v3")] == [False, True, True]

    # As on a new server, which knows no earlier version.
    listed = machine.sh("kengerctl backup saved; kenger restore saved --dry-run; kenger app remove shop --yes")
    machine.sh(re.search(r"kenger deploy shop .*", listed)[0])
    eventually("the printed command brings the assets back", lambda: has_chunk("v2"))

    release("v5", "--keep-assets=false")
    runs(machine, "v5")
    assert not has_chunk("v4")

    deploy(machine, "v6", f"--now --worker 'jobs=python3 app.py worker' {COMMAND}")
    runs(machine, "v6", "v6:worker-jobs")
    old = programs(machine)
    deploy(machine, "v7", "--now --keep-assets")
    eventually("its worker stops", lambda: "standing by" in machine.sh("kenger app logs shop --version v6"))
    assert len(programs(machine) & old) == 1
    machine.sh(ROLLBACK)
    runs(machine, "v6", "v6:worker-jobs")
    eventually("its worker is back", lambda: len(programs(machine)) == 2)


def test_pushes_take_turns(lab, machine):
    def push(version, flags=""):
        return machine.start(f"kenger deploy shop --version {version} --dir {upload(machine, version)} {flags}")

    deploy(machine, "v1", COMMAND)
    machine.sh(f"{QUICK_ROLLOUTS}; kengerctl rollout start shop --to other --manual")
    assert "--wait" in deploy(machine, "v2", code=73)
    assert "has not ended within 1s" in deploy(machine, "v2", "--wait=1s", code=73)
    serves(machine, "v1")

    with lab.load(machine):
        queue = [
            push("v2", "--wait").wait_for("waiting"),
            push("v3", "--wait --now").wait_for("waiting"),
            machine.start("kenger app set shop SUFFIX=! --wait --now").wait_for("waiting"),
        ]
        machine.sh("kengerctl rollout abort shop")
        for command in queue:
            command.result()
        assert lab.get(machine) == "v3!"

        weigh = f"kengerctl node weight shop 127.0.0.1:{machine.json('node list shop')[0]['port']}"
        machine.sh(f"{weigh} 1000")
        held = push("v4").wait_for("blocked")
        newer = push("v5").wait_for(" step")
        machine.sh(f"{weigh} 100")
        assert "v5 has replaced v3-env1" in newer.result()
        held.result(code=None)

    failing = push("v6", "--before 'until [ -e fail ]; do sleep 0.2; done; false'").wait_for("running")
    rollback = machine.start(ROLLBACK).wait_for("waiting")
    machine.sh("touch /srv/shop/v6/fail")
    failing.result(code=76)
    assert "rolled back already" in rollback.result()
    runs(machine, "v5")


def test_two_machines(lab):
    lab.image = os.environ["KENGER_TEST_CELERY_IMAGE"]
    first = lab.init(lab.add_server())
    second = lab.add_server()
    first.sh(f"kengerctl route set {HOST} shop")
    second.join(first, "--role app --ns shop")
    deploy(first, "v1", f"-e KEY=1 --before true {COMMAND}")
    assert "this machine drops --before, KEY" in deploy(second, "v1", COMMAND)
    assert "--env=KEY --health-path=/ --before=true" in first.sh("kengerctl backup b; kenger restore b --dry-run")

    first.write("/srv/shop/v1/report.sh", "#!/bin/sh\necho report of $USER with $KEY\n")
    first.sh("chmod +x /srv/shop/v1/report.sh")
    first.write("/etc/cron.d/shop", manual("examples", "Run a scheduled job").replace("15 3", "* *") + "\n")
    first.sh(QUICK_ROLLOUTS)
    serves(first, "v1")

    with lab.load(first):
        an_operators_pause_stays(first, second)
        release_script(first, second)

    # Only the first machine sees the fix fail.
    for machine in (first, second):
        machine.sh(ROLLBACK)
    deploy(first, "v4", "--before false", code=76)
    for machine in (second, first):
        assert "v1 stays" in machine.sh(ROLLBACK)
    eventually("cron has run the job", lambda: "of kenger-app-shop with 1" in first.sh("journalctl -t shop-report"))


def an_operators_pause_stays(first, second):
    deploy(first, "v2")
    first.sh("kengerctl rollout pause shop")
    command = second.start(f"kenger deploy shop --version v2 --dir {upload(second, 'v2')}")
    command.wait_for("an operator has paused")
    assert status(first, "last rollout") == "v1 to v2, paused"
    first.sh(ROLLBACK)
    command.result(code=76)


def release_script(first, second):
    first.sh("mkdir -p ~/.ssh; cd ~/.ssh; ssh-keygen -qN '' -t ed25519 -f id_ed25519")
    first.sh("echo StrictHostKeyChecking accept-new > ~/.ssh/config")
    key = first.sh("cat ~/.ssh/id_ed25519.pub")
    for machine in (first, second):
        machine.sh(f"mkdir -p ~/.ssh; echo '{key}' > ~/.ssh/authorized_keys; touch -d '2 days ago' /srv/shop/*")
        machine.sh("mkdir /srv/shop/queued")

    first.write("/project/release.sh", manual("examples", "Release with one command"))
    first.write("/project/build.sh", "echo v3 good > release.txt")
    first.sh("cd /project; chmod +x build.sh; cp /srv/shop/v1/app.py /srv/shop/v1/report.sh .")
    assert "v3 has replaced v1" in first.sh(f"cd /project; sh release.sh v3 {first.address} {second.address}")
    for machine in (first, second):
        runs(machine, "v3")
        assert machine.sh("ls /srv/shop").split() == ["queued", "v1", "v3"]
