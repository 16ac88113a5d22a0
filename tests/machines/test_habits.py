"""Habits that operators bring to `kenger deploy`, and the remedies that it offers after a failure."""

import re

from lab import eventually, manual
from test_app import COMMAND, STATE, deploy, programs, runs, serves, status, upload

CURRENT = "/srv/shop/current"
THROUGH_THE_LINK = (
    f"-e CODE={CURRENT}/release.txt -e DATA={CURRENT}-data --before 'test -e {CURRENT}/app.py' "
    f"--worker 'jobs=cd {CURRENT} && exec python3 app.py worker' -- env --chdir={CURRENT} python3 app.py"
)
ROLLBACK = "kenger deploy shop --rollback"


def warnings(output):
    return re.findall(r"^warning: (.*)", output, re.MULTILINE)


def values(machine, names):
    return machine.sh(f"kenger app run shop printenv {names}", code=None).split()


def switch_link(machine, version, mode="good"):
    machine.sh(f"ln -sfn {upload(machine, version, mode)} {CURRENT}")


def deploy_link(machine, version, flags="", mode="good", **options):
    switch_link(machine, version, mode)
    return machine.sh(f"kenger deploy shop --version {version} --dir {CURRENT} --now {flags}", **options)


def runs_the_files_of(machine, version):
    assert values(machine, "CODE DATA") == [f"/srv/shop/{version}/release.txt", f"{CURRENT}-data"]
    serves(machine, version)

    def directories():
        return [machine.sh(f"kenger app run shop readlink /proc/{pid}/cwd", code=None) for pid in programs(machine)]

    eventually("server and worker run there", lambda: directories() == [f"/srv/shop/{version}\n"] * 2, directories)


def test_a_link_to_the_current_version(machine):
    output = deploy_link(machine, "v1", THROUGH_THE_LINK)
    deploy_link(machine, "v2", mode="crashes", code=76)
    machine.reboot()
    runs_the_files_of(machine, "v1")
    assert f"/srv/shop/v1 instead of the link {CURRENT} in: --before, --worker jobs, CODE, the command" in output
    assert warnings(output) == []

    # The link still leads to the rejected version.
    machine.write(f"{CURRENT}/.env", "A=1")
    machine.sh(f"kenger app restart shop; kenger app set shop --env-file {CURRENT}/.env --now")
    assert values(machine, "A") == ["1"]
    runs_the_files_of(machine, "v1")
    assert warnings(deploy(machine, "v3", "--now")) == []
    runs_the_files_of(machine, "v3")

    [warning] = warnings(deploy_link(machine, "v4", f"-e SHARED={CURRENT}/../shared"))
    assert f"cannot safely replace the link {CURRENT} in: SHARED" in warning
    assert "runs already" in deploy_link(machine, "v4")
    machine.sh(ROLLBACK)
    runs_the_files_of(machine, "v3")

    machine.sh("kenger app remove shop --yes")
    assert machine.sh("find /etc/kenger/apps /var/lib/kenger-deploy -type f") == ""


def test_a_link_that_is_switched_after_the_first_deployment(machine):
    switch_link(machine, "v0")
    [warning] = warnings(deploy(machine, "v1", THROUGH_THE_LINK))
    assert f"names the link {CURRENT}, and so uses the files in /srv/shop/v0" in warning

    deploy_link(machine, "v2", mode="crashes", code=76)
    machine.reboot()
    runs_the_files_of(machine, "v1")


def test_an_edited_env_file(machine):
    machine.write("/srv/shop/.env", "KEY=revoked\nDEBUG=1\nLEVEL=file\n")
    assert warnings(deploy(machine, "v1", f"--env-file ../.env {COMMAND}")) == []
    machine.sh("kenger app set shop DATABASE_URL=db LEVEL=own KEY=temporary --now")
    assert warnings(deploy(machine, "v2", f"--now {COMMAND}")) == []
    names = "DATABASE_URL LEVEL KEY DEBUG"
    assert values(machine, names) == ["db", "own", "temporary", "1"]

    machine.write("/srv/shop/.env", "KEY=rotated\nLEVEL=file\n")
    for command in ("kenger app restart shop", "kenger app set shop A=1 --now"):
        [warning] = warnings(machine.sh(command))
        assert warning.endswith("The next deployment drops DEBUG and changes KEY")
    machine.sh(ROLLBACK)
    assert values(machine, names) == ["db", "own", "temporary", "1"]

    output = deploy(machine, "v3", "--now")
    assert values(machine, names) == ["db", "own", "rotated"]
    assert "--env-file drops DEBUG and changes KEY" in output
    assert not re.search("warning|temporary|rotated", output)

    machine.sh("rm /srv/shop/.env")
    assert warnings(machine.sh(manual("deploy", "Keep a rotated secret"))) == []
    assert (machine.lab.get(machine), values(machine, "KEY")) == ("v1", ["rotated"])


def test_a_copied_virtual_environment(machine):
    machine.sh(f"cd {upload(machine, 'v1')}; python3 -m venv --without-pip .venv")
    for name, code in [("server", "exec(open('app.py').read())"), ("jobs", "signal.pause()"), ("migrate", "")]:
        machine.write(f"/srv/shop/v1/.venv/bin/{name}", f"#!/srv/shop/v1/.venv/bin/python3\nimport signal\n{code}")
        machine.sh(f"chmod +x /srv/shop/v1/.venv/bin/{name}")
    flags = "--before .venv/bin/migrate --worker jobs=.venv/bin/jobs -- .venv/bin/server"
    assert warnings(deploy(machine, "v1", flags)) == []

    machine.sh("cp -a /srv/shop/v1 /srv/shop/v2")
    output = deploy(machine, "v2", "--now", code=64)
    assert re.findall(r"(\w+) runs /srv/shop/v1/.*create it again", output) == ["jobs", "migrate", "server"]
    runs(machine, "v1", "v1:worker-jobs")


def test_two_rollbacks(machine):
    for version in ("v1", "v2", "v3"):
        deploy(machine, version, f"--now {COMMAND}")
    assert warnings(machine.sh(ROLLBACK)) == []

    assert "v2 stays" in machine.sh(ROLLBACK)
    assert machine.runs_only("v2")

    machine.sh("kengerctl policy set shop --step-time 10m")
    deploy(machine, "v4", "--now")
    canary = machine.start(f"kenger deploy shop --version v5 --dir {upload(machine, 'v5')}").wait_for("step 1")
    for operator in [machine.start(ROLLBACK), machine.start(ROLLBACK)]:
        operator.result()
    canary.result(code=76)
    runs(machine, "v4")

    assert warnings(machine.sh(f"{ROLLBACK} --version v1")) == []
    serves(machine, "v1")


def test_what_a_python_worker_prints(machine):
    machine.write("/srv/shop/v1/jobs.py", "import signal\nprint('job', 'done')\nsignal.pause()")
    deploy(machine, "v1", f"--worker 'jobs=python3 jobs.py' {COMMAND}")
    eventually("the line is logged", lambda: "job done" in machine.sh("kenger app logs shop"))

    machine.sh("kenger app set shop PYTHONUNBUFFERED=0 --now")
    assert values(machine, "PYTHONUNBUFFERED") == ["0"]


def test_a_variable_of_a_stopped_application(machine):
    before = f"--before 'test \"$SUFFIX\" != bad && echo $SUFFIX > {STATE}/migrated'"
    deploy(machine, "v1", f"-e SUFFIX=old {before} --worker 'jobs=python3 app.py worker' {COMMAND}")
    output = machine.sh("kenger app stop shop; kenger app set shop SUFFIX=!; kenger app set shop A=1 --migrate")
    assert machine.versions() == (set(), set())
    assert "`kenger app start shop` will use the new values" in output
    assert machine.sh(f"cat {STATE}/migrated") == "!\n"

    machine.sh("kenger app set shop SUFFIX=bad --migrate", code=76)
    assert "--now" in machine.sh("kenger app set shop A=2 --version v2", code=64)
    machine.reboot()
    assert machine.versions() == (set(), set())
    assert values(machine, "SUFFIX A") == ["!", "1"]
    assert warnings(output + machine.sh("kenger app start shop")) == []
    serves(machine, "v1!")
    runs(machine, "v1", "v1:worker-jobs")

    machine.sh("kenger app stop shop; kenger app set shop SUFFIX=+ --now")
    serves(machine, "v1+")
    machine.sh("kenger app stop shop; kenger app set shop SUFFIX=-")
    deploy(machine, "v2")
    serves(machine, "v2-")


def test_a_version_that_another_machine_has_replaced_is_not_stopped(lab, machine):
    other = lab.add_server()
    other.join(machine, "--role app --ns shop")
    for each in (machine, other):
        deploy(each, "v1", f"--stop-first {COMMAND}")

    machine.sh("kenger app set shop A=1")
    eventually("v1 has stopped itself", lambda: other.versions() == (set(), set()))
    other.sh("kenger app set shop A=1")
    runs(other, "v1-env1")

    assert "with --now" in other.sh("kenger app stop shop; kenger app set shop A=2")
    machine.sh("kenger app set shop A=2")
    assert "--now" in other.sh("kenger app set shop A=2", code=73)
    assert other.versions() == (set(), set())
    other.sh("kenger app set shop A=2 --now")
    assert status(other, "version") == "v1-env2"


def test_each_failure_gets_only_its_own_remedy(machine):
    deploy(machine, "v1", COMMAND, "locks")
    machine.sh("mkdir -m 750 /srv/shop/private")
    connect = "python3 -c \"import sqlite3; sqlite3.connect('shop.db')\""
    outputs = {
        "module": deploy(machine, "v2", "-- gunicorn missing:app", code=76),
        "venv": deploy(machine, "v2", "-- .venv/bin/gunicorn", code=64),
        "path": deploy(machine, "v2", "-- uvicorn", code=64),
        "lock": deploy(machine, "v2", mode="locks", code=76),
        "silent lock": deploy(machine, "silent", f"--start-timeout 3s -- flock {STATE}/lock true", code=75),
        "sqlite": deploy(machine, "v2", f"-- {connect}", code=76),
        "mode": deploy(machine, "private", code=76),
        "mode of --before": deploy(machine, "private", "--before true", code=76),
    }
    expected = {
        "--stop-first": ["lock", "silent lock"],
        "sudo": ["path"],
        "$STATE_DIRECTORY": ["sqlite"],
        "umask": ["mode", "mode of --before"],
    }
    assert {remedy: [case for case, text in outputs.items() if remedy in text] for remedy in expected} == expected

    machine.sh("umask 027; mkdir /srv/other; cp -r /srv/shop/v2 /srv/other/v3")
    command = "umask 027; kenger deploy shop --version v3 --dir /srv/other/v3 --now"
    machine.sh(re.search("or run: (.*)", machine.sh(command, code=76))[1])
    assert warnings(machine.sh(command)) == []


def test_variables_come_from_what_the_command_names(machine):
    machine.write("/srv/staging.env", "DB=staging\nDEBUG=1\n")
    machine.write("/srv/prod.env", "DB=prod\n")
    machine.write("/srv/scratch.env", "KEY=shop\n")
    deploy(machine, "v1", f"--env-file /srv/staging.env {COMMAND}")
    machine.sh("kenger app set shop --env-file /srv/scratch.env --now; echo PASSWORD=blog > /srv/scratch.env")

    rejection = deploy(machine, "v2", "--now --env-file /srv/prod.env", code=64)
    assert "add --env-file /srv/staging.env; to remove them, add --unset DEBUG" in rejection
    deploy(machine, "v2", "--now --env-file /srv/prod.env --unset DEBUG")
    machine.sh("echo DB=other > /srv/staging.env")
    deploy(machine, "v3", "--now")
    assert values(machine, "DB KEY DEBUG PASSWORD") == ["prod", "shop"]
    assert status(machine, "env-file") == "/srv/prod.env"
