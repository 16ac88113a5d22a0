"""Once a job or the new version has run, `kenger-release` starts no old version, and kills no new one."""

import os
import re
import signal

import pytest
from launcher import eventually
from notes import COMPLETED, MIGRATE, NAMED, ONE_SHOT, SERVE, alone, with_database, with_job
from parts import name_of, part, runs
from stack import SERVERS, docker, service

#: Each version fits the data to its own model, as Sequelize's `sync({alter: true})` does. v2 then lacks a variable.
RENAMING = f"""cd /data
if [ $$NAME = v1 ]; then rm -f renamed; else [ ! -e notes ] || mv notes renamed; [ -n "$$FIXED" ]; cp renamed notes; fi
exec {SERVE}"""


def running(notes):
    return set(notes.compose("ps", "--services", "--status=running").split())


def problem_of(notes):
    """Returns the cluster's problem of a paused release, with its remedy."""
    status = notes.kenger.ctl("cluster", "status")
    return "".join(re.findall(rf"the deployment of {notes.namespace} .*\n.*", status))


def test_the_old_version_does_not_erase_what_the_new_one_has_renamed(start):
    notes = start(alone(command=["sh", "-ec", RENAMING], restart="always"))
    notes.edit("v2")
    output = notes.release(code=75)
    assert ("The site is down" in output, "go back: kenger-release web --rollback" in output) == (True, True)
    assert name_of(notes, "web") == "v2"
    assert "`kenger-release web --rollback`" in problem_of(notes)

    notes.edit("v2", FIXED="yes")
    notes.release()
    assert (notes.kenger.request(notes.namespace), notes.lost()) == ((200, "v2"), set())
    assert not problem_of(notes)


def test_after_a_failed_job_only_a_rollback_starts_the_old_version(start):
    def layout(job):
        base = with_job(with_database(restart="always"), job)
        return lambda web: base(web) | {"init": part(web, command="true", **ONE_SHOT)}

    notes = start(layout(MIGRATE))
    notes.edit("v2", "migration")
    assert "The site is down" in notes.release(code=75)
    assert running(notes) == {"db"}

    # Neither does a further version that fails before it runs, nor `docker compose restart`.
    notes.layout = layout("/no/such/program")
    notes.edit("v3")
    assert "stays stopped" in notes.release(code=75)
    assert "v1" not in [name_of(notes, service) for service in ["web", "worker", "init"]]

    assert "is paused" in problem_of(notes)
    notes.release("--rollback")
    assert (notes.kenger.request(notes.namespace), problem_of(notes)) == ((200, "v1"), "")
    assert (name_of(notes, "worker"), running(notes), notes.ids("init")) == ("v1", {"db", "web", "worker"}, set())
    assert (name_of(notes, "migrate"), notes.inspect(".State.Status", "migrate")) == ("v1", "created")
    assert notes.inspect(".HostConfig.RestartPolicy.Name") == "always"

    notes.compose("stop", "--timeout=1", "web")
    notes.compose("start", "web")
    notes.expect("v1")


def test_a_rollback_restores_built_jobs_and_those_with_anonymous_volumes(start):
    def layout(web):
        services = with_job(alone(None, build="."))(web)
        del services["worker"], services["migrate"]["image"], web["environment"]["NEEDS_SCHEMA"]
        migrate = services["migrate"] | {"build": "."}
        return services | {"migrate": migrate, "init": migrate | {"command": "true", **ONE_SHOT}}

    def volumes():
        template = 'range .Mounts}}{{if eq .Destination "/data"}}{{.Name}}{{end}}{{end'
        return [notes.inspect(template, service) for service in ["migrate", "init"]]

    notes = start(layout)
    before = volumes()
    notes.edit("v2")
    notes.release("--now")
    notes.release("--rollback")
    assert ([name_of(notes, service) for service in ["migrate", "init"]], volumes()) == (["v1", "v1"], before)

    notes.compose("stop", "--timeout=1")
    notes.compose("start")
    notes.expect("v1")


@pytest.mark.parametrize(
    ("build", "update_config", "code"),
    [
        ({"target": "job"}, {}, 75),
        ({"dockerfile": "job.Dockerfile"}, {}, 75),
        ({"target": "job"}, {"failure_action": "rollback"}, 76),
        ({"target": "job"}, {"order": "start-first"}, 76),
    ],
    ids=["another stage", "another Dockerfile", "failure_action", "start-first"],
)
def test_a_failed_job_with_its_own_image_does_not_keep_the_old_version_from_starting(start, build, update_config, code):
    def edit(name, job):
        web = service("node", notes.namespace, command=SERVE, environment={"NAME": name})
        del web["image"]
        web |= {"build": {"target": "site"}, "depends_on": {"migrate": COMPLETED}}
        web["deploy"] = {"update_config": update_config}
        notes.write(web=web, migrate={"build": build, "command": "sh /job"})

        stages = f"FROM {SERVERS} AS site\nLABEL build={name}\nFROM site AS job\nRUN echo {job} > /job"
        for file in ["Dockerfile", "job.Dockerfile"]:
            (notes.directory / file).write_text(stages)
        notes.compose("build")

    notes = start(alone(None), writes=False)
    edit("v2", "true")
    notes.compose("up", "-d")
    notes.expect("v2")

    edit("v3", "false")
    notes.release("--now", code=code)
    if code == 75:
        notes.release("--rollback")

    notes.compose("stop", "--timeout=1")
    notes.compose("start")
    notes.expect("v2")


def test_a_job_that_has_succeeded_stays_when_its_version_is_withdrawn(start):
    def edit(number, command):
        web = service("node", notes.namespace, command=command, environment={"NAME": f"v{number}"})
        web |= {"depends_on": {"migrate": COMPLETED}, "deploy": {"update_config": {"order": "start-first"}}}
        # Like Alembic, it rejects a schema that it does not know.
        migrate = f"sh -c 'test ! -e /schema/{number + 1} && touch /schema/{number}'"
        notes.write(web=web, migrate={"image": SERVERS, "command": migrate, "volumes": ["./schema:/schema"]})

    notes = start(alone(None), writes=False)
    edit(2, SERVE)
    notes.compose("up", "-d")
    notes.expect("v2")

    edit(3, "false")
    notes.release("--now", code=76)
    notes.compose("stop", "--timeout=1")
    notes.compose("start")
    notes.expect("v2")


def test_the_release_after_a_pause_keeps_the_scale(start):
    notes = start(with_job(with_database()))
    notes.update_config["order"] = "stop-first"
    notes.compose("up", "-d", "--scale", "web=2")
    notes.edit("v2", "migration")
    notes.release(code=75)

    notes.edit("v3")
    notes.release("--now")
    assert len(notes.ids("web")) == 2


def test_a_rollback_works_after_the_containers_of_a_pause_were_pruned(start):
    notes = start(with_job(with_database()))
    notes.edit("v2", "migration")
    notes.release(code=75)
    notes.compose("rm", "--force")
    assert notes.ids("web", "worker") == set()

    notes.release("--rollback")
    assert (notes.kenger.request(notes.namespace), name_of(notes, "worker")) == ((200, "v1"), "v1")


@pytest.mark.parametrize("policy", ["always", "on-failure:3"])
def test_no_reboot_starts_the_old_version_before_it_is_replaced(start, policy):
    def restart_policy():
        return notes.inspect(".HostConfig.RestartPolicy.Name}}:{{.HostConfig.RestartPolicy.MaximumRetryCount")

    notes = start(with_job(with_database(restart=policy)))
    before = (notes.ids("web"), restart_policy())
    notes.edit("v2")
    never_replaces = 'case "$*" in *--progress=quiet*--no-start*) sleep 60; exit 1;; esac'
    with notes.traced(never_replaces), notes.spawn("-1 first") as process:
        eventually(lambda: "web" not in running(notes))
        os.killpg(process.pid, signal.SIGKILL)
    # The engine leaves only this one stopped.
    assert restart_policy() == "unless-stopped:0"

    notes.release("--rollback")
    assert (notes.ids("web"), restart_policy()) == before


def test_a_kill_during_a_job_leaves_no_old_container_to_restart(start):
    base = with_job(with_database())
    notes = start(lambda web: base(web) | {"init": part(web, command="true", **ONE_SHOT)})
    old = notes.ids("web", "worker", "init")
    notes.edit("v2", "slow migration")
    with notes.spawn("running migrate") as process:
        assert old.isdisjoint(docker("ps", "--all", "--quiet").split())
        eventually(lambda: running(notes), {"db", "migrate"})
        os.killpg(process.pid, signal.SIGKILL)
    assert {name_of(notes, service) for service in ["web", "worker", "init"]} == {"v2"}

    notes.compose("kill", "migrate")
    notes.release("--rollback")
    assert (notes.kenger.request(notes.namespace), name_of(notes, "worker")) == ((200, "v1"), "v1")
    assert notes.lost() == set()


@pytest.mark.parametrize("fields", [NAMED, {}], ids=["stop-first", "start-first"])
def test_a_version_whose_database_only_a_variable_names_is_not_killed(start, fields):
    notes = start(alone(None, **fields), writes=False)
    old = notes.ids("web")
    notes.edit("v2", LATE="yes")
    output = notes.release("--start-timeout=3s", code=75)
    assert ("The site is down" if fields else "The site is up") in output

    [new] = notes.ids("web") - old
    docker("exec", new, "touch", "/go")
    if fields:
        notes.expect("v2")
    notes.release("--now")
    assert notes.ids("web") == {new}


@pytest.mark.parametrize(
    ("layout", "broken"),
    [(with_job(alone()), with_job(alone(), "/no/such/program")), (alone(), alone(command="/no/such/program"))],
    ids=["job", "service"],
)
def test_a_failure_before_anything_has_run_goes_back(start, layout, broken):
    notes = start(layout)
    notes.layout = broken
    notes.edit("v2")
    with notes.visited():
        assert "serves again" in notes.release(code=76)
    assert (notes.kenger.request(notes.namespace), notes.failures) == ((200, "v1"), [])
    assert {name_of(notes, service) for service in notes.compose("ps", "--all", "--services").split()} == {"v1"}


def test_a_failed_restart_and_a_failed_rollback_go_back(start):
    command = ["sh", "-ec", f"test ! -e /data/$$NAME; test $$(hostname) != broken; exec {SERVE}"]
    notes = start(alone(command=command))
    notes.layout = alone(command=command, hostname="broken")
    notes.edit("v1")
    assert "serves again" in notes.release(code=76)

    notes.layout = alone(command=command)
    notes.edit("v2")
    notes.release("--now")
    notes.compose("exec", "-T", "web", "touch", "/data/v1")
    assert "serves again" in notes.release("--rollback", code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v2")


def test_a_mistyped_failure_action_is_rejected(start):
    notes = start(alone())
    before = runs(notes, "web")
    notes.update_config["failure_action"] = "roll-back"
    notes.edit("v2")
    assert "write pause or rollback" in notes.release(code=64)
    assert runs(notes, "web") == before
