"""A release starts only what its plan has named, while the file or an image changes, as by the next `git pull`."""

import pytest
from launcher import eventually
from notes import NAMED, alone, with_database, with_job
from parts import await_exit, name_of, part, runs
from stack import SERVERS, docker

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}
PAUSE = {"deploy": {"update_config": {"failure_action": "pause"}}}
#: Rewrites v2 to v3 in the file, before the first command of `docker` that matches a pattern.
EDIT_BEFORE = """case "$*" in *--dry-run*) ;; {pattern}) sed -i s/'"v2"'/'"v3"'/g compose.yaml ;; esac"""


def release_with_edit_during_the_job(notes, edit, *flags):
    notes.edit("v2", "slow migration")
    with notes.spawn("running migrate", *flags) as process:
        notes.await_log("migrate v2", "migrate")
        [job] = notes.ids("migrate")
        edit()
        docker("exec", "--detach", job, "touch", "/finish")
        output = process.stdout.read()
    print(output)
    return process.returncode, output


@pytest.mark.parametrize("edit", ["next version", "broken file"])
def test_stop_first_starts_the_version_whose_migration_has_run(start, edit):
    pre_start = [{"command": ["redis-cli", "-h", "db", "append", "schema", "hook "]}]
    hooks = {"pre_start": pre_start, "post_start": [{"command": "touch /hooked"}]}
    notes = start(with_job(with_database(**NAMED, **hooks)))
    name = "v3" if edit == "next version" else '${"'
    with notes.visited():
        code, output = release_with_edit_during_the_job(notes, lambda: notes.edit(name))
    notes.edit("v3")

    assert (code, "has changed since the plan" in output) == (0, True)
    assert [name_of(notes, service) for service in ["web", "worker"]] == ["v2", "v2"]
    assert notes.inspect(".State.Status", "worker") == "running"
    assert (notes.read("schema"), notes.failures) == (["v1", "hook", "v2", "hook"], [])
    notes.compose("exec", "-T", "web", "test", "-e", "/hooked")


def test_after_a_canary_the_worker_stays_old_and_is_named(start):
    notes = start(with_job(with_database(**OVERLAP)))
    before = runs(notes, "worker")
    code, output = release_with_edit_during_the_job(notes, lambda: notes.edit("v3"))
    assert (code, output.count("still old, and those that have stopped stay down: worker")) == (75, 1)
    assert (name_of(notes, "web"), runs(notes, "worker")) == ("v2", before)

    notes.release("--now")
    assert [name_of(notes, service) for service in ["web", "worker"]] == ["v3", "v3"]


@pytest.mark.parametrize(("order", "status"), [("start-first", "running"), ("stop-first", "created")])
def test_an_edit_as_a_worker_is_created_starts_nothing_of_it(start, order, status):
    def layout(web):
        services = with_database(deploy={"update_config": {"order": order}})(web)
        return services | {"worker": part(web, depends_on=["web"])}

    notes = start(layout)
    notes.edit("v2")
    with notes.traced(EDIT_BEFORE.format(pattern='*" up "*" worker "*')):
        assert "still old" in notes.release("--now", code=75)
    assert (name_of(notes, "web"), notes.inspect(".State.Status", "worker")) == ("v2", status)
    assert status != "running" or name_of(notes, "worker") == "v1"

    notes.release("--now")
    assert [name_of(notes, service) for service in ["web", "worker"]] == ["v3", "v3"]
    assert notes.inspect(".State.Status", "worker") == "running"


def test_an_image_that_is_built_meanwhile_reaches_no_worker(start):
    def build():
        (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nLABEL build=next")
        docker("build", f"--tag={image}", notes.directory)

    image = "kenger-test/edited:latest"
    docker("tag", SERVERS, image)
    notes = start(with_job(with_database(image=image, **OVERLAP)))
    before = runs(notes, "worker")
    code, output = release_with_edit_during_the_job(notes, build, "--now")
    assert (code, "still old" in output, runs(notes, "worker")) == (75, True, before)


def test_an_edit_of_another_service_changes_nothing(start):
    def edit():
        file = notes.directory / "compose.yaml"
        file.write_text(file.read_text().replace("--protected-mode no", "--protected-mode no --port 6379"))

    notes = start(with_job(with_database(**OVERLAP)))
    code, output = release_with_edit_during_the_job(notes, edit, "--now")
    assert (code, "has changed since" in output, name_of(notes, "worker")) == (0, False, "v2")


@pytest.mark.parametrize(
    ("layout", "pattern"),
    [
        (with_job(with_database()), '*" up "*" migrate "*'),
        (with_job(with_database(**PAUSE)), '*" up "*" web "*'),
        (alone(**PAUSE), '"network disconnect"*'),
        (with_database(scale=2), '*" up "*" web "*'),
    ],
    ids=["as the job is created", "as the service is created", "without a job", "start-first"],
)
def test_an_edit_before_anything_has_run_leaves_the_old_version(start, layout, pattern):
    notes = start(layout)
    notes.edit("v2")
    with notes.visited(), notes.traced(EDIT_BEFORE.format(pattern=pattern)):
        output = notes.release(code=76)

    assert "has changed since the plan" in output
    assert "still names this version" not in output
    assert (notes.kenger.request(notes.namespace), notes.failures) == ((200, "v1"), [])
    assert set(notes.read("schema")) <= {"v1"}
    assert '"NAME=v3"' not in notes.inspect("json .Config.Env")


@pytest.mark.parametrize(("content", "code"), [("blue", 0), ("green", 75)])
def test_a_copied_file_is_only_that_of_the_plan(start, content, code):
    def edit():
        notes.sections["configs"]["site"]["content"] = content
        notes.edit("v3")

    notes = start(with_job(with_database(configs=["site"])), configs={"site": {"content": "blue"}})
    ended, output = release_with_edit_during_the_job(notes, edit)
    assert ended == code
    if code == 0:
        assert (name_of(notes, "web"), notes.compose("exec", "-T", "web", "cat", "/site")) == ("v2", "blue")
    else:
        assert "Run this command again" in output
        notes.release()
        assert (name_of(notes, "web"), notes.compose("exec", "-T", "web", "cat", "/site")) == ("v3", "green")


def test_after_a_failed_job_the_old_version_returns_with_its_volumes_files_and_workers(start):
    def layout(web):
        hook = {"post_start": [{"command": "touch /hooked"}]}
        services = with_job(with_database(configs=["site"], **hook, **NAMED))(web)
        services["web"]["volumes"] = [*web["volumes"], "/anonymous"]
        services["worker"] |= {"configs": ["site"]}
        return services | {"sidecar": part(web, network_mode="service:web"), "init": part(web, command="true")}

    notes = start(layout, configs={"site": {"content": "blue"}})
    await_exit(notes)
    notes.compose("exec", "-T", "web", "sh", "-c", "echo kept > /anonymous/file")
    notes.sections["configs"]["site"]["content"] = "green"
    notes.edit("v2", "migration")
    with notes.visited():
        assert "serves again" in notes.release(code=76)

    assert [name_of(notes, service) for service in ["web", "worker", "sidecar"]] == ["v1"] * 3
    assert notes.compose("exec", "-T", "web", "cat", "/anonymous/file", "/site", "/hooked").split() == ["kept", "blue"]
    assert notes.compose("exec", "-T", "worker", "cat", "/site") == "blue"
    assert notes.compose("exec", "-T", "sidecar", "curl", "-s", "127.0.0.1:8000") == "v1"
    assert (notes.lost(), notes.failures) == (set(), [])

    # The one-shot was created, and has not run.
    notes.edit("v2")
    notes.release("--now")
    eventually(lambda: notes.inspect(".State.Status", "init"), "exited")
