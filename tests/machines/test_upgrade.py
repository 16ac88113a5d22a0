"""Applications of an earlier release keep running through the upgrade, and work with all of `kenger app`."""

import os
import shlex
import shutil
from typing import NamedTuple

import pytest
from lab import HERE, HOST, Lab, eventually, run
from test_app import COMMAND, SECRET, STATE, deploy, programs, runs, serves, status, upload
from test_getting_started import QUICK_ROLLOUTS
from test_habits import CURRENT, ROLLBACK, THROUGH_THE_LINK, deploy_link, runs_the_files_of, switch_link, values
from test_links import WITH_RUNTIME, install_launcher
from test_workers import SCHEDULER, ticks

CONTROL = "Package: kenger\nVersion: {0}.0-1\nArchitecture: all\nMaintainer: none\nDescription: release {0}\n"
OLD_BACKUP = "/var/tmp/old.backup"


class Release(NamedTuple):
    number: str
    commit: str
    program_variable: str


# As in xtask/src/upgrade.rs.
LATEST_RELEASE = Release("0.13", "56f9bf1c", "KENGER_OLD_BIN")
RELEASE_0_12 = Release("0.12", "09d0a006", "KENGER_TEST_BIN_0_12")
RELEASE_0_11 = Release("0.11", "7d04afbb", "KENGER_TEST_BIN_0_11")
RELEASE_0_10 = Release("0.10", "57b2208b", "KENGER_TEST_BIN_0_10")


def old_package(directory, release):
    """Packs the program, units and maintainer scripts of the release."""
    root = directory / "package"
    for source, target in [("packaging/debian", "DEBIAN"), ("src/machine/units", "usr/lib/systemd/system")]:
        (root / target).mkdir(parents=True)
        run("git", "-C", HERE / "../..", "archive", "--output", directory / "part.tar", f"{release.commit}:{source}")
        run("tar", "-xf", directory / "part.tar", "-C", root / target)
    run("chmod", "-R", "755", root / "DEBIAN")
    (root / "DEBIAN/control").write_text(CONTROL.format(release.number))

    (root / "usr/bin").mkdir()
    shutil.copy(os.environ[release.program_variable], root / "usr/bin/kenger")
    (root / "usr/bin/kengerctl").symlink_to("kenger")
    run("dpkg-deb", "-Znone", "--build", root, directory / "old.deb")
    return directory / "old.deb"


def old_machine(lab, monkeypatch, release):
    """Returns a server of the release, with a route to the shop."""
    monkeypatch.setenv("OLD_DEB", str(old_package(lab.directory, release)))
    machine = lab.add_machine()
    machine.install("OLD_DEB")
    assert f" {release.number}." in machine.sh("kenger --version")
    lab.init(machine).sh(f"kengerctl route set {HOST} shop")
    return machine


def upgrade_stopped_member(machine):
    """Takes a backup, and then the steps that the package prints over a release before 0.13."""
    machine.sh(f"kengerctl backup {OLD_BACKUP}")
    machine.copy(os.environ["KENGER_TEST_DEB"], "/var/tmp/new.deb")
    assert "systemctl stop kenger-member" in machine.sh("dpkg --install /var/tmp/new.deb 2>&1", code=1)

    machine.sh("systemctl stop kenger-member")
    machine.install()
    machine.sh("systemctl start kenger-member")


def return_to_old_release(machine, running_version):
    """Takes the way back of the upgrade guide. The old member rejects the migrated data, but not the applications."""
    eventually("the data is migrated", lambda: "uses schema v10" in machine.sh("journalctl --unit=kenger-member"))
    machine.copy(os.environ["OLD_DEB"], "/var/tmp/old.deb")
    machine.sh("dpkg --install /var/tmp/old.deb")
    machine.wait_for_member_exit(74)

    machine.sh(f"kenger restore {OLD_BACKUP} --yes")
    machine.sh(f"kengerctl split set shop {running_version}; kenger app restart shop")


def test_links_and_stops_of_release_0_10(lab, monkeypatch):
    """That release leaves the link in the command, where later ones put its target."""
    machine = old_machine(lab, monkeypatch, RELEASE_0_10)
    deploy_link(machine, "v1", THROUGH_THE_LINK)
    deploy_link(machine, "v2")
    upgrade_stopped_member(machine)
    deploy_link(machine, "v3", mode="crashes", code=76)
    machine.reboot()
    runs_the_files_of(machine, "v2")
    machine.sh(f"{ROLLBACK} --version v1")
    runs_the_files_of(machine, "v1")

    # The release reads the new records, and reuses what was typed.
    machine.write("/srv/shop/.env", "SUFFIX=!")
    deploy_link(machine, "v4", "--env-file /srv/shop/.env")
    return_to_old_release(machine, "v4")
    deploy_link(machine, "v5")
    serves(machine, "v5!")
    machine.sh("kenger app stop shop")

    switch_link(machine, "rejected")
    upgrade_stopped_member(machine)
    output = machine.sh("kenger app set shop --unset SUFFIX")
    assert "stays stopped" in output
    assert "point the link to /srv/shop/v5" in output
    switch_link(machine, "v5")
    machine.sh("kenger app start shop")
    runs_the_files_of(machine, "v5")


@pytest.mark.parametrize("release", [RELEASE_0_10, RELEASE_0_11], ids=lambda release: release.number)
def test_a_program_that_a_release_has_resolved(lab: Lab, monkeypatch: pytest.MonkeyPatch, release: Release) -> None:
    machine = old_machine(lab, monkeypatch, release)
    install_launcher(machine, "/opt/20", "/opt/runtime")
    machine.sh("mkdir -p /srv/shop/shared")
    for version in ("v1", "v2"):
        machine.sh(f"ln -s ../shared {upload(machine, version)}/storage")
    switch_link(machine, "v1")
    machine.sh(WITH_RUNTIME.replace("--dir", f"-e UPLOADS={CURRENT}/storage --dir"))
    deploy_link(machine, "v2")

    upgrade_stopped_member(machine)
    install_launcher(machine, "/opt/22", "/opt/runtime")
    machine.sh("kenger app restart shop")
    assert (lab.get(machine), values(machine, "UPLOADS")) == ("v2-20", ["/srv/shop/shared"])
    machine.sh(ROLLBACK)
    serves(machine, "v1-20")
    deploy(machine, "v3", "--now")
    serves(machine, "v3-20")

    # As the upgrade guide says, the command is given once more.
    deploy(machine, "v4", "--now -- /opt/runtime/bin/launch")
    install_launcher(machine, "/opt/24", "/opt/runtime")
    deploy(machine, "v5", "--now")
    serves(machine, "v5-24")

    # The release reads the new records.
    return_to_old_release(machine, "v5")
    machine.sh(f"{ROLLBACK} --version v4")
    serves(machine, "v4-22")


def test_applications_of_the_latest_release(lab, monkeypatch):
    machine = old_machine(lab, monkeypatch, LATEST_RELEASE)

    # Most commands rewrite the unit, so each gets a separate application.
    flags = f"--now -e SECRET={shlex.quote(SECRET)} -e LD_BIND_NOW=1 --health-path /up {COMMAND}"
    for name in ("set", "reused", "stopped", "removed", "untouched"):
        machine.sh(f"kengerctl route set {HOST}/{name} {name}")
        machine.sh(f"cd {upload(machine, name)}; kenger deploy {name} --version v1 {flags}")
    for version in ("v1", "v2"):
        deploy(machine, version, f"--worker 'jobs=python3 app.py worker' {flags}")
    serves(machine, "v2")
    # The worker of v1 may still be finishing its last job.
    runs(machine, "v2", "v2:worker-jobs")

    with lab.load(machine, wrapper=["env", "PAGES=/cart /set /reused /untouched"]):
        upgrade(machine)
        inspect(machine)
        change(machine)

    machine.reboot()
    expected = {"/": "v1", "/set": "set!", "/reused": "v2", "/stopped": "stopped", "/untouched": "untouched"}
    eventually("all are back", lambda: {path: lab.get(machine, path=path) for path in expected} == expected)
    listed = machine.sh("kengerctl backup saved; kenger restore saved --dry-run")
    assert "kenger deploy shop --version=v1" in listed
    assert "kenger deploy untouched --version=v1" in listed


def test_records_and_workers_of_release_0_12(lab, monkeypatch):
    """That release accepts a command that runs through another link than its `--dir`."""
    machine = old_machine(lab, monkeypatch, RELEASE_0_12)
    machine.write("/srv/shop/.env", "KEY=old\nDEBUG=1")
    deploy(machine, "v1", f"--env-file /srv/shop/.env {SCHEDULER} {COMMAND}")
    machine.write("/srv/shop/.env", "KEY=new")
    deploy(machine, "broken", "--now")
    machine.sh(ROLLBACK)
    runs(machine, "v1", "v1:worker-beat")

    # It has run through a link that is now rejected, from a directory above it.
    switch_link(machine, "v1")
    linked = f"cd /srv/shop; kenger deploy linked --now --version {{}} -- env --chdir {CURRENT} python3 app.py"
    machine.sh(f"{linked.format('v1')}; {linked.format('v2')}")

    upgrade_stopped_member(machine)
    assert "v1 stays" in machine.sh(ROLLBACK)
    # As the upgrade guide says.
    machine.sh("kenger app restart shop")
    machine.sh(f"truncate --size 0 {STATE}/ticks")
    deploy(machine, "v2", "--now")
    assert (ticks(machine), values(machine, "KEY DEBUG")) == (["v1", "v2"], ["new"])

    machine.sh(linked.format("v3"), code=64)
    machine.sh("kenger app rollback linked --force; kenger app restart linked; kenger app set linked A=1 --now")


def upgrade(machine):
    before = programs(machine)
    machine.install()
    assert "LD_BIND_NOW=1" not in machine.sh("cat /etc/systemd/system/kenger-app-*.service")
    eventually("the gateway has handed over", lambda: "has replaced the gateway" in machine.journal())
    eventually("all are healthy", lambda: machine.sh("kenger app list").count(" healthy") == 6)
    assert programs(machine) == before


def inspect(machine):
    assert status(machine, "command") == "/usr/bin/python3 app.py"
    assert (status(machine, "variables"), status(machine, "rollback to")) == ("LD_BIND_NOW, SECRET", "v1")
    assert "serving v1" in machine.sh("kenger app logs shop")
    output = machine.sh("kenger app run shop -- sh -c 'id -un; pwd; printenv SECRET LD_BIND_NOW'")
    assert output.splitlines() == ["kenger-app-shop", "/srv/shop/v2", SECRET, "1"]


def change(machine):
    assert "warning" not in machine.sh("kenger app restart shop")
    machine.sh("kenger deploy shop --rollback")
    runs(machine, "v1", "v1:worker-jobs")
    assert machine.sh("kenger app logs shop --worker jobs").count("finished the last job of v2") == 2

    machine.sh(QUICK_ROLLOUTS.replace("shop", "set"))
    assert "done, v1-env1 has replaced v1" in machine.sh("kenger app set set SUFFIX=!")
    machine.sh("kenger deploy reused --version v2 --dir /srv/shop/v2 --stop-first")
    machine.sh("kenger app stop stopped; ! pgrep --uid kenger-app-stopped")
    machine.sh("kenger app start stopped")
    for name in ("shop", "set", "reused", "stopped"):
        assert machine.sh(f"kenger app run {name} printenv SECRET") == f"{SECRET}\n"

    token = machine.sh("cat /etc/kenger/apps/removed.token").strip()
    machine.sh("kenger app remove removed --purge --yes; ! pgrep --uid kenger-app-removed")
    assert machine.sh("find /etc/kenger /etc/systemd /var/lib/kenger* -name '*removed*' ! -name '*.lock'") == ""
    assert "revoked" in machine.sh(f"kengerctl --token {token} node list removed", code=77)
