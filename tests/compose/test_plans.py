"""The dry run of `kenger-release`, and the one-shots before a canary. `deploy/tests/scenarios` tests the plans."""

import os
import signal

import pytest
from launcher import eventually
from notes import DATABASE, MIGRATE, ONE_SHOT, alone, with_database, with_job
from parts import (
    STARTED,
    await_exit,
    name_of,
    part,
    release_with_late_migration,
    runs,
    start_and_migrate,
    with_init,
    with_needed_init,
    with_needed_worker,
)
from stack import PREFIX, SERVERS, docker

DRY_RUN_END = "This was a dry run"


def six_services(web):
    services = with_job(with_database())(web)
    return services | {"beat": part(web, restart="always"), "queue": DATABASE}


def everything(notes):
    """Returns what a dry run must not change."""
    name = notes.directory.name
    read = "find . -name '*.json' -exec sha256sum {} + | sort"
    return [
        sorted(docker("inspect", "--format={{.Id}} {{.State.StartedAt}} {{.State.Status}}", *notes.ids()).split("\n")),
        [sorted(docker(kind, "ls", "--quiet", f"--filter=name={name}").split()) for kind in ["network", "volume"]],
        docker("images", "--quiet", f"--filter=reference=localhost/*:{name}.*"),
        sorted(notes.directory.iterdir()),
        notes.kenger.compose("run", "--rm", "--no-deps", "--entrypoint=sh", "release", "-c", read),
        notes.kenger.ctl("policy", "list", "-o", "json"),
    ]


def dry_run(notes, *flags, code=0):
    before = everything(notes)
    output = notes.release("--dry-run", *flags, code=code)
    assert everything(notes) == before
    return output


@pytest.mark.parametrize("layout", [six_services, with_database(scale=2)], ids=["stop-first", "start-first"])
def test_a_dry_run_changes_nothing_and_prints_the_plan_of_the_release(start, layout):
    notes = start(layout)
    dry_run(notes, "--rollback", code=66)
    notes.edit("v2")
    for flags in [[], ["--rollback"]]:
        plan, _ = dry_run(notes, *flags).split(DRY_RUN_END)
        assert "Steps:" in plan
        assert notes.release(*flags).startswith(plan)
    assert "add --again" in dry_run(notes, code=73)


def test_the_plan_names_a_service_with_a_profile_that_has_never_run(start):
    notes = start(lambda web: alone()(web) | {"seed": part(web, profiles=["manual"], restart="no")}, writes=False)
    notes.edit("v2")
    output = notes.release("--now")
    assert ("seed  left alone  its profile is inactive" in output, output.count("seed")) == (True, 1)
    assert notes.ids("seed") == set()


def test_a_dry_run_says_what_only_a_pull_or_a_new_volume_would_show(start):
    notes = start(alone(None), writes=False, networks={"private": {}})
    image = f"{PREFIX}-unbuilt-{notes.namespace}"
    (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}")
    for layout, unknown in [
        (alone(), "mounted"),
        (alone("./new:/data"), "mounted"),
        (alone(None, networks=["kenger", "private"]), "created the networks"),
        (alone(None, pull_policy="always"), "without a pull"),
        (alone(None, image=image), f"without a pull or build of {image}"),
    ]:
        notes.layout = layout
        notes.edit("v2")
        assert unknown in dry_run(notes)

    notes.layout = lambda web: alone()(web) | {"sidecar": part(web, image=image, build=".", pid="service:web")}
    notes.edit("v2")
    assert "whether sidecar changes" in dry_run(notes)
    docker("image", "inspect", image, code=1)
    assert "Unknown" not in notes.release("--now")
    assert name_of(notes, "sidecar") == "v2"
    docker("rmi", "--force", image)


def test_a_dry_run_rejects_what_the_release_would_even_without_the_image(start, kenger):
    def edit(name, **fields):
        notes.layout = alone(None, **fields)
        notes.edit(name)

    notes = start(alone(None), writes=False)
    missing = f"{PREFIX}-missing"
    edit("v2", image=missing, networks=["default"], deploy={"update_config": {"order": "stop-first"}})
    assert "shares no network with the gateway" in dry_run(notes, code=76)
    edit("v2", image=missing, deploy={"update_config": {"order": "stop-first"}})
    dry_run(notes)

    with kenger.without_gateway():
        edit("v2", image=missing)
        assert "no gateway serves" in dry_run(notes, code=73)
        dry_run(notes, "--now")
        edit("v2")
        assert dry_run(notes, code=73) == notes.release(code=73)

    kenger.ctl("policy", "set", notes.namespace, "--step-time=1h")
    with notes.spawn("starting") as process:
        eventually(lambda: len(kenger.nodes(notes.namespace)), 2)
        os.killpg(process.pid, signal.SIGKILL)
    edit("v3", image=missing)
    assert "has not ended; wait for it" in dry_run(notes, code=73)
    dry_run(notes, "--replace")


def test_a_dry_run_leaves_an_empty_volume_empty(start):
    notes = start(alone(), writes=False)
    image = f"{PREFIX}-seeded-{notes.namespace}"
    (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nCOPY compose.yaml /data/seed")
    docker("build", f"--tag={image}", notes.directory)
    notes.layout = alone(image=image)
    notes.edit("v2")
    dry_run(notes)
    assert notes.compose("exec", "-T", "web", "ls", "/data") == ""

    notes.visit("POST")
    assert "Unknown" not in dry_run(notes)
    docker("rmi", image)


def test_the_sample_changes_no_network_or_volume_of_a_database(start):
    def layout(**fields):
        return lambda web: with_database()(web) | {"db": DATABASE | {"networks": ["default", "private"], **fields}}

    notes = start(layout(), networks={"private": {}})
    before = runs(notes, "db")
    notes.sections["networks"]["private"] = {"internal": True}
    notes.edit("v2")
    assert "would stop" in notes.release(code=73)
    assert "would stop" in dry_run(notes, code=73)
    assert runs(notes, "db") == before

    notes.sections["networks"]["private"] = {}
    notes.layout = layout(volumes=["data:/data"])
    notes.edit("v2")
    assert "until Compose has mounted" in dry_run(notes)


def test_few_commands_precede_the_first_stop(start):
    notes = start(six_services)
    notes.edit("v2")
    with notes.traced() as commands:
        notes.release()
    count = next(index for index, command in enumerate(commands()) if command.startswith("stop"))
    print(*commands(), f"{count} of {len(commands())} commands", sep="\n")
    assert count <= 30


def test_a_first_release_warns_once_of_an_orphan_and_describes_no_canary(start):
    notes = start(lambda web: six_services(web) | {"orphan": DATABASE})
    notes.layout = six_services
    notes.edit("v2")
    output = notes.release("--now")
    assert (output.count("orphan containers"), output.count("canary")) == (1, 1)


@pytest.mark.parametrize("name", ["v2", "v3"], ids=["only the limit changes", "with the next version"])
def test_a_one_shot_that_ran_out_of_memory_runs_again(start, name):
    def limited(memory):
        def layout(web):
            fill = "test $$NAME = v1 || php -d memory_limit=-1 -r 'strlen(str_repeat(getenv(\"NAME\"), 1 << 27));'"
            services = with_init(["sh", "-ec", f"{fill}; {MIGRATE}"])(web)
            services["init"] |= {"mem_limit": memory, "memswap_limit": memory}
            return services

        return layout

    notes = start_and_migrate(start, limited("128m"))
    notes.edit("v2")
    notes.release("--now")
    await_exit(notes)
    assert notes.inspect(".State.OOMKilled", "init") == "true"

    notes.layout = limited("1g")
    notes.edit(name)
    notes.release("--now")
    eventually(lambda: notes.read("schema"), ["v1", name])


#: The migration cannot start before the canary.
AFTER_CANARY = {"needs": {"web": STARTED}, "deploy": {"update_config": {"order": "start-first"}}}


def start_before_slow_migration(start, fields):
    layout = with_needed_init(scale=2, **fields)
    notes = start_and_migrate(lambda layout: start(layout, writes=False), layout)
    notes.kenger.ctl("policy", "set", notes.namespace, "--check=/notes")
    notes.edit("v2", "slow migration")
    return notes


@pytest.mark.parametrize(
    "fields", [{}, {"depends_on": {"init": STARTED}}, AFTER_CANARY], ids=["unrelated", "dependency", "dependant"]
)
def test_a_canary_gets_no_requests_until_its_migration_has_ended(start, fields):
    notes = start_before_slow_migration(start, fields)
    with notes.visited():
        # Failed checks would roll it back within this many seconds.
        release_with_late_migration(notes, text="gets no requests until", looks=30)
    assert (notes.kenger.request(notes.namespace), notes.failures) == ((200, "v2"), [])


@pytest.mark.parametrize("fields", [{"depends_on": {"init": STARTED}}, AFTER_CANARY], ids=["dependency", "dependant"])
def test_a_canary_keeps_waiting_for_its_migration_after_a_kill(start, fields):
    notes = start_before_slow_migration(start, fields)
    with notes.visited():
        with notes.spawn("gets no requests until") as process:
            os.killpg(process.pid, signal.SIGKILL)
        release_with_late_migration(notes, text="gets no requests until")
    assert (notes.read("schema"), notes.failures) == (["v1", "v2"], [])


def test_a_waiting_canary_continues_once_its_one_shot_is_left_alone(start):
    notes = start_before_slow_migration(start, AFTER_CANARY)
    notes.compose("exec", "-T", "db", "redis-cli", "append", "schema", "v2")
    with notes.spawn("gets no requests until") as process:
        os.killpg(process.pid, signal.SIGKILL)

    def declared(web, base=notes.layout):
        services = base(web)
        return services | {"init": services["init"] | {"profiles": ["manual"]}}

    notes.layout = declared
    notes.edit("v2", "slow migration")
    assert "its profile is inactive" in notes.release()
    assert notes.kenger.request(notes.namespace) == (200, "v2")


def test_a_waiting_canary_that_exits_is_started_again(start):
    notes = start_before_slow_migration(start, AFTER_CANARY)
    old = notes.ids("web")
    with notes.spawn("gets no requests until") as process:
        docker("kill", *(notes.ids("web") - old))
        notes.compose("exec", "--detach", "init", "touch", "/finish")
        output = process.stdout.read()
    assert (process.returncode, notes.kenger.request(notes.namespace)) == (0, (200, "v2")), output


def test_a_canary_does_not_wait_for_ever(start):
    def layout(web):
        init = part(web, command=["sh", "-c", "test $$NAME = v1 || sleep 3600"], **ONE_SHOT)
        return alone(None, scale=2)(web) | {"init": init}

    notes = start_and_migrate(lambda layout: start(layout, writes=False), layout)
    notes.edit("v2")
    assert "init-1 has not ended, so the command continues" in notes.release()
    assert (notes.kenger.request(notes.namespace), notes.inspect(".State.Status", "init")) == ((200, "v2"), "running")


def test_the_wait_for_a_needed_worker_is_announced(start):
    def layout(web):
        return with_needed_worker()(web) | {"worker": part(web, stop_grace_period="20s")}

    notes = start(layout, writes=False)
    notes.edit("v2")
    plan, _ = notes.release("--now").split("stopping")
    assert "Requests also wait while worker stops, for up to 20s" in plan
    assert "remove it from depends_on" in plan
