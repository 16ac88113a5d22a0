"""A release reads the Compose file once, so an edit or a build, as by the next `git pull`, has no effect on it."""

import json

import pytest
from notes import CODE, NAMED, ONE_SHOT, alone, with_database, with_job
from parts import HEALTHY, await_exit, health, name_of, part, runs
from stack import SERVERS, docker, run

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}
#: Breaks both files before the first command of `docker` that gets the resolved model.
BREAK_FILES = """case "$*" in *--project-name=*) echo '"<<<' | tee compose.yaml > .env ;; esac"""


def release_with_edit_during_the_job(notes, edit, *flags):
    notes.edit("v2", "slow migration")
    with notes.spawn("running migrate", *flags) as process:
        notes.await_log("migrate v2", "migrate")
        [job] = notes.ids("migrate")
        edit()
        docker("exec", "--detach", job, "touch", "/finish")
        output = process.stdout.read()
    assert process.returncode == 0, output
    return output


def assert_running(notes, name, *services):
    states = [(name_of(notes, service), notes.inspect(".State.Status", service)) for service in services]
    assert states == [(name, "running")] * len(services)


@pytest.mark.parametrize("fields", [NAMED, OVERLAP], ids=["stop-first", "start-first"])
def test_an_edit_during_the_migration_reaches_no_container(start, fields):
    def edit():
        notes.sections["configs"]["site"]["content"] = "green"
        notes.edit("v3")

    pre_start = [{"command": ["redis-cli", "-h", "db", "append", "schema", "hook "]}]
    hooks = {"pre_start": pre_start, "post_start": [{"command": "touch /hooked"}]}
    notes = start(with_job(with_database(configs=["site"], **fields, **hooks)), configs={"site": {"content": "blue"}})
    with notes.visited():
        release_with_edit_during_the_job(notes, edit, "--now")

    assert_running(notes, "v2", "web", "worker")
    assert (notes.read("schema"), notes.failures) == (["v1", "hook", "v2", "hook"], [])
    assert notes.compose("exec", "-T", "web", "cat", "/hooked", "/site") == "blue"

    notes.release("--now")
    assert_running(notes, "v3", "web", "worker")


def test_broken_files_do_not_disturb_a_release_and_a_plain_up_keeps_its_containers(start):
    def layout(web):
        web["environment"]["PRICE"] = "$$5 'or' \"so\"\\n"
        limits = {"mem_limit": "512m", "memswap_limit": -1, "ulimits": {"core": 1}}
        services = with_job(alone(secrets=["key"], **limits))(web)
        services["web"]["depends_on"]["debug"] = {"condition": "service_started", "required": False}
        return services | {"debug": part(web, profiles=["debug"])}

    variables = 'output="a $$b \\\\ c\\n\\n"'
    notes = start(with_job(alone()), secrets={"key": {"environment": "output"}})
    notes.layout = layout
    notes.edit("v2")
    (notes.directory / ".env").write_text(variables)
    with notes.traced(BREAK_FILES):
        notes.release()

    notes.edit("v2")
    (notes.directory / ".env").write_text(variables)
    assert_running(notes, "v2", "web", "worker")
    assert json.dumps("PRICE=$5 'or' \"so\"\\n") in notes.inspect("json .Config.Env")
    assert run("docker", "exec", *notes.ids("web"), "cat", "/run/secrets/key").stdout == "a $b \\ c\n\n"

    before = runs(notes, "web", "worker")
    notes.compose("up", "-d")
    assert (runs(notes, "web", "worker"), notes.ids("debug")) == (before, set())


def test_an_edit_while_the_site_starts_leaves_no_worker_down(start):
    notes = start(lambda web: alone(healthcheck=health())(web) | {"worker": part(web, depends_on={"web": HEALTHY})})
    notes.edit("v2", LATE="yes")
    with notes.spawn("starting") as process:
        notes.await_log("waiting")
        notes.edit("v3")
        notes.let_listen()
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert_running(notes, "v2", "web", "worker")


@pytest.mark.parametrize("fields", [{}, OVERLAP], ids=["stop-first", "start-first"])
def test_an_image_that_is_built_meanwhile_reaches_no_container(start, fields):
    def build(label):
        (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nLABEL build={label}")
        docker("build", f"--tag={image}", notes.directory)

    def builds():
        return [notes.inspect(".Config.Labels.build", service) for service in ["web", "worker"]]

    image = f"kenger-test/edited-{len(fields)}:1.0"
    docker("tag", SERVERS, image)
    notes = start(with_job(with_database(image=image, **fields)))
    build("planned")
    output = release_with_edit_during_the_job(notes, lambda: build("next"), "--now")
    assert (builds(), output.count("has changed since the plan")) == (["planned"] * 2, 1)
    assert notes.kenger.request(notes.namespace) == (200, "v2")
    assert docker("images", "--quiet", f"localhost/kenger-planned/{notes.inspect('.Image')[7:19]}") == ""

    notes.edit("v2")
    notes.release("--now")
    assert builds() == ["next"] * 2


@pytest.mark.parametrize("way", ["a subdirectory", "--file", "COMPOSE_FILE"])
def test_the_containers_name_the_directory_that_compose_would(start, kenger, way):
    notes = start(alone("./data:/data"))
    notes.edit("v2")
    below = notes.directory / "below"
    below.mkdir()
    flags = ["--file=../compose.yaml"] if way == "--file" else []
    if way == "COMPOSE_FILE":
        (below / ".env").write_text("COMPOSE_FILE=../compose.yaml")

    run(kenger.directory / "kenger-release", "web", "--now", *flags, cwd=below)
    assert notes.inspect('index .Config.Labels "com.docker.compose.project.working_dir"') == str(notes.directory)
    assert "nothing has changed" in notes.release()


def with_shared_volumes(web):
    services = with_job(with_database(volumes_from=["migrate"]))(web)
    services["web"]["volumes"] = []
    services["migrate"]["volumes"] = [CODE, "data:/data", "/anonymous"]
    services["worker"] |= {"volumes": [], "volumes_from": ["web"]}
    return services | {
        "init": part(web, command="sh -c 'echo $$NAME >> /data/inits'", volumes=["data:/data"], **ONE_SHOT)
    }


@pytest.mark.parametrize(
    ("fault", "action"), [("migration", "rollback"), ("migration", "pause"), ("crash", "rollback")]
)
def test_the_old_version_returns_whole_with_volumes_from(start, fault, action):
    notes = start(with_shared_volumes)
    await_exit(notes)
    notes.compose("exec", "-T", "web", "sh", "-c", "echo kept | tee /anonymous/file /data/file")
    notes.update_config["failure_action"] = action
    notes.edit("v2", fault)
    notes.release(code=75 if action == "pause" else 76)
    if action == "pause":
        notes.release("--rollback")

    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert_running(notes, "v1", "web", "worker")
    for service in ["web", "worker"]:
        assert notes.compose("exec", "-T", service, "cat", "/anonymous/file", "/data/file").split() == ["kept"] * 2
    if fault == "migration":
        notes.compose("restart", "--timeout=1")
        assert "v2" not in notes.compose("exec", "-T", "web", "cat", "/data/inits")


def test_after_a_failed_job_the_old_containers_themselves_return(start):
    def layout(web):
        hook = {"post_start": [{"command": "touch /hooked"}]}
        services = with_job(with_database(configs=["site"], **hook, **NAMED))(web)
        return services | {"sidecar": part(web, network_mode="service:web")}

    notes = start(layout, configs={"site": {"content": "blue"}})
    before = notes.ids("web", "worker", "sidecar")
    notes.sections["configs"]["site"]["content"] = "green"
    notes.declare_rollback()
    notes.edit("v2", "migration")
    with notes.visited():
        assert "serves again" in notes.release(code=76)

    assert notes.ids("web", "worker", "sidecar") == before
    assert notes.compose("exec", "-T", "web", "cat", "/site", "/hooked") == "blue"
    assert notes.compose("exec", "-T", "sidecar", "curl", "-s", "127.0.0.1:8000") == "v1"
    assert (notes.lost(), notes.failures) == (set(), [])
