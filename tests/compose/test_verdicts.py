"""What `kenger-release` makes of slow crash loops, and of its visitors' errors."""

import pytest
from launcher import eventually
from notes import alone
from parts import front_and_back_end, like_frappe


def crashing():
    """After a run of over 10 seconds, the engine restarts a container without a pause."""
    script = 'test $$NAME = v1 || { sleep 11; exit 1; }; exec "$$@"'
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
def test_a_version_that_keeps_loading_and_exiting_goes_back_if_the_file_says_so(start, layout):
    notes = start(layout)
    notes.declare_rollback()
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
    notes.declare_rollback()
    notes.edit("v2", LATE="yes")
    with notes.visited(["GET"]), notes.spawn("reaches no server yet", "--start-timeout=3m") as process:
        notes.compose(*event)
        output = process.stdout.read()
    assert (process.returncode, notes.kenger.request(notes.namespace)) == (code, (200, name)), output


def test_a_slow_crash_loop_is_not_stopped(start):
    notes = start(alone(**crashing()))
    notes.edit("v2")
    assert "keeps running, because it may be migrating" in notes.release("--start-timeout=40s", code=75)
    restarts = int(notes.inspect(".RestartCount"))
    eventually(lambda: int(notes.inspect(".RestartCount")) > restarts)


def test_visitors_are_not_passed_over_silently_while_the_registry_is_down(start, kenger):
    member = f"{kenger.directory.name}-member-1-1"
    notes = start(alone())
    notes.edit("v2")
    # The old version's requests are read between its checks and the tag of its image.
    outage = f"""case "$*" in
      "network disconnect"*) [ -e killed ] || docker kill {member} > killed ;;
      tag*kenger-current*) docker start {member} > started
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
