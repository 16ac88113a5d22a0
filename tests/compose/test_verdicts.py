"""What `kenger-release` makes of slow crash loops, and of its visitors' errors."""

import pytest
from launcher import eventually
from notes import alone
from parts import front_and_back_end, like_frappe, name_of, runs, start_and_migrate, with_init

PAUSE = {"deploy": {"update_config": {"failure_action": "pause"}}}


def crashing(times=1000):
    """After a run of over 10 seconds, the engine restarts a container without a pause."""
    crash = f"echo >> /runs; [ $$(wc -l < /runs) -gt {times} ] || {{ sleep 11; exit 1; }}"
    script = f'test $$NAME = v1 || {{ {crash}; }}; exec "$$@"'
    return {"entrypoint": ["sh", "-c", script, "-"], "restart": "unless-stopped"}


def with_crashing_back_end(base):
    def layout(web):
        services = base(web)
        return services | {"backend": services["backend"] | crashing()}

    return layout


@pytest.mark.parametrize(
    "layout",
    [
        alone(**crashing()),
        alone("/data", scale=2, **crashing()),
        with_crashing_back_end(lambda web: like_frappe(web, "/static")),
        with_crashing_back_end(front_and_back_end()),
    ],
    ids=["alone", "replicas", "behind a proxy", "awaited by a proxy"],
)
def test_a_version_that_keeps_loading_and_exiting_goes_back(start, layout):
    notes = start(layout)
    notes.edit("v2")
    assert "serves again" in notes.release("--start-timeout=30s", code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v1")


@pytest.mark.parametrize(
    ("event", "code", "name"),
    [(["exec", "-T", "backend", "touch", "/go"], 0, "v2"), (["kill", "backend"], 76, "v1")],
    ids=["listens", "exits"],
)
def test_a_ready_proxy_is_judged_only_once_its_back_end_has_loaded(start, event, code, name):
    notes = start(lambda web: like_frappe(web, "/static"))
    notes.edit("v2", LATE="yes")
    with notes.visited(["GET"]), notes.spawn("reaches no server yet", "--start-timeout=3m") as process:
        notes.compose(*event)
        output = process.stdout.read()
    assert (process.returncode, notes.kenger.request(notes.namespace)) == (code, (200, name)), output


def test_a_run_that_outlasts_the_earlier_ones_is_not_stopped(start):
    notes = start(alone(**crashing(times=3)))
    notes.edit("v2", LATE="yes")
    assert "may still be migrating" in notes.release(code=75)
    assert notes.inspect(".RestartCount}} {{.State.Status") == "3 running"

    before = runs(notes, "web")
    notes.let_listen()
    notes.release()
    assert runs(notes, "web") == before


def test_a_slow_crash_loop_is_not_stopped_if_the_file_says_pause(start):
    notes = start(alone(**crashing(), **PAUSE))
    notes.edit("v2")
    assert "It keeps running" in notes.release("--start-timeout=40s", code=75)
    restarts = int(notes.inspect(".RestartCount"))
    eventually(lambda: int(notes.inspect(".RestartCount")) > restarts)


def test_a_slow_crash_loop_does_not_go_back_under_a_migration(start):
    notes = start_and_migrate(start, with_init(**crashing()))
    notes.edit("v2", "slow migration")
    assert "init-1 is still running" in notes.release("--start-timeout=30s", code=75)
    assert name_of(notes, "web") == "v2"


def test_visitors_are_not_passed_over_silently_while_the_registry_is_down(start, kenger):
    member = f"{kenger.directory.name}-member-1-1"
    notes = start(alone())
    notes.edit("v2")
    # The old version's requests are read between its checks and the tag of its image.
    outage = f"""case "$1 $2" in
      "network disconnect") [ -e killed ] || docker kill {member} > killed ;;
      tag*) docker start {member} > started
        timeout 60 sh -c 'until docker exec {member} kengerctl node list; do sleep 1; done' ;;
    esac"""
    with notes.traced(outage):
        assert "the errors that visitors get are not checked" in notes.release()


def test_a_rollback_does_not_wait_for_a_gateway_before_it_acts(start, kenger):
    notes = start(alone())
    notes.edit("v2")
    notes.release("--now")
    with kenger.without_gateway(), notes.spawn("stopping", "--rollback") as process:
        rest = process.stdout.read()
    assert (process.returncode, "the errors that visitors get are not checked" in rest) == (0, True), rest
    notes.expect("v1")
