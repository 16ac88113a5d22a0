"""The SDK under each usual server. It needs `xtask/python-requirements-servers.txt`, and runs only if it is named."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from conftest import LIMIT
from deployment import Deployment
from launcher import Cluster, eventually

UWSGI_BASE = "uwsgi --module shop:wsgi --need-app --disable-logging"
UWSGI_ALONE = f"{UWSGI_BASE} --http-socket 127.0.0.1:PORT --add-header Connection:close"
UWSGI_SINGLE = f"{UWSGI_ALONE} --master --die-on-term"
UWSGI = f"{UWSGI_SINGLE} --processes 2"
GUNICORN = "gunicorn shop:wsgi --bind 127.0.0.1:PORT --workers 2"
GUNICORN_ASGI = GUNICORN.replace("wsgi", "asgi")
HYPERCORN = "hypercorn shop:asgi --bind 127.0.0.1:PORT"
#: Every hint starts like this.
HINT = "change the options of uWSGI"


class Mode(NamedTuple):
    command: str
    traits: str = ""
    workers: int = 2
    signum: int = signal.SIGTERM
    #: Whether it is also tested with a signal to all processes, as systemd sends it.
    group: bool = False


MODES = {
    "uwsgi": Mode(UWSGI, group=True),
    "uwsgi lazy": Mode(f"{UWSGI} --lazy-apps", group=True),
    "uwsgi threads": Mode(f"{UWSGI} --threads 2", "decorators-before"),
    "uwsgi mule": Mode(f"{UWSGI} --mule", "decorators-after", signum=signal.SIGINT),
    "uwsgi osafterfork": Mode(f"{UWSGI} --py-call-osafterfork", "hooks-before"),
    "uwsgi fork hooks": Mode(f"{UWSGI} --py-call-uwsgi-fork-hooks", "hooks-after"),
    "uwsgi without master": Mode(UWSGI_ALONE, workers=1),
    "uwsgi cheaper": Mode(f"{UWSGI} --cheaper 1", workers=1),
    "uwsgi gevent": Mode(f"{UWSGI} --gevent 10", "gevent-before"),
    "uwsgi gevent lazy": Mode(f"{UWSGI} --gevent 10 --lazy-apps", "gevent-before"),
    "uwsgi gevent patches": Mode(f"{UWSGI} --gevent 10 --gevent-monkey-patch"),
    "gunicorn": Mode(GUNICORN, group=True),
    "gunicorn gthread preload": Mode(f"{GUNICORN} --threads 2 --preload", group=True),
    "gunicorn gevent": Mode(f"{GUNICORN} -k gevent"),
    "gunicorn gevent preload": Mode(f"{GUNICORN} -k gevent --preload"),
    "gunicorn gevent preload patched": Mode(f"{GUNICORN} -k gevent --preload", "gevent-before", group=True),
    "gunicorn gevent preload patched late": Mode(f"{GUNICORN} -k gevent --preload", "gevent-after"),
    "gunicorn uvicorn preload": Mode(f"{GUNICORN_ASGI} -k uvicorn.workers.UvicornWorker --preload", group=True),
    "hypercorn": Mode(f"{HYPERCORN} --workers 2", group=True),
    "hypercorn wsgi": Mode(HYPERCORN.replace("asgi", "wsgi"), workers=1, signum=signal.SIGINT),
    "hypercorn uvloop": Mode(f"{HYPERCORN} --workers 2 -k uvloop"),
    "hypercorn trio": Mode(f"{HYPERCORN} --workers 2 -k trio"),
    "hypercorn without workers": Mode(f"{HYPERCORN} --workers 0", workers=1),
    "hypercorn uvloop without workers": Mode(f"{HYPERCORN} --workers 0 -k uvloop", workers=1),
    "uvicorn": Mode("uvicorn shop:asgi --port PORT --workers 2 --timeout-worker-healthcheck 60 --no-access-log"),
    "waitress": Mode("waitress --listen 127.0.0.1:PORT shop:wsgi", workers=1),
    "granian": Mode("granian shop:wsgi --interface wsgi --port PORT --workers 2 --blocking-threads 2", group=True),
    "granian asgi": Mode("granian shop:asgi --interface asginl --port PORT --workers 2"),
}
STOPS = [(name, "master") for name in MODES] + [(name, "group") for name, mode in MODES.items() if mode.group]

#: Modes in which workers are replaced. Signal 0 is for those that need no signal for that.
REPLACEMENTS = {
    "uwsgi recycles": Mode(f"{UWSGI_SINGLE} --max-requests 15 --min-worker-lifetime 1", workers=1, signum=0),
    "uwsgi reloads": Mode(UWSGI, signum=signal.SIGHUP),
    "uwsgi reloads in a chain": Mode(f"{UWSGI} --lazy-apps --touch-chain-reload DIRECTORY/reload", signum=0),
    "gunicorn recycles": Mode(f"{GUNICORN} --preload --max-requests 15", signum=0),
    "gunicorn gevent reloads": Mode(
        f"{GUNICORN} -k gevent --preload --keep-alive 0", "gevent-before", signum=signal.SIGHUP
    ),
}


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, size=1) as cluster:
        yield cluster


@pytest.fixture
def shop(member: Cluster, tmp_path: Path) -> Iterator[Deployment]:
    with Deployment(tmp_path, member) as deployment:
        yield deployment


def stop(shop: Deployment, signum: int = signal.SIGTERM, target: str = "master") -> None:
    (os.killpg if target == "group" else os.kill)(shop.server.pid, signum)
    shop.server.wait(LIMIT)
    assert not shop.node()


@pytest.mark.parametrize(("name", "target"), STOPS)
def test_a_server_stays_current_and_stops_without_a_failed_request(shop: Deployment, name: str, target: str) -> None:
    mode = MODES[name]
    shop.start(mode.command, mode.traits)
    hooks = int(mode.traits.startswith(("hooks", "decorators")))
    shop.workers(mode.workers, lambda seen: seen["hooks"] == hooks)
    shop.expect_heartbeats()
    shop.expect_updates(mode.workers)

    with shop.load() as failures:
        stop(shop, mode.signum, target)

    assert failures == []
    assert HINT not in shop.log()
    assert ("the application's exit hook" in shop.log()) == mode.traits.startswith("hooks")


@pytest.mark.parametrize("name", REPLACEMENTS)
def test_the_only_node_serves_while_its_workers_are_replaced(shop: Deployment, name: str) -> None:
    mode = REPLACEMENTS[name]
    (shop.directory / "reload").touch()
    shop.start(mode.command, mode.traits)
    old_workers = shop.workers(mode.workers)
    shop.expect_heartbeats()
    node_id = shop.node()["id"]

    with shop.load(has_second_node=False) as failures:
        (shop.directory / "reload").touch()
        shop.server.send_signal(mode.signum)
        eventually(lambda: len(set(shop.served) - old_workers) >= mode.workers, True, LIMIT)

    assert failures == []
    shop.expect_updates(mode.workers)
    shop.expect_heartbeats()
    assert shop.node()["id"] == node_id
    stop(shop)


def test_the_node_stays_while_hypercorn_recycles_its_only_worker(shop: Deployment) -> None:
    shop.start(f"{HYPERCORN} --max-requests 5")
    node_id = eventually(shop.node, True, LIMIT)["id"]
    shop.workers(2)
    shop.expect_heartbeats()
    assert shop.node()["id"] == node_id


def test_hypercorn_is_drained_for_a_reload(shop: Deployment) -> None:
    shop.start(MODES["hypercorn"].command)
    old_workers = shop.workers(2)
    with shop.load() as failures:
        shop.server.send_signal(signal.SIGHUP)
        eventually(lambda: set(shop.served) - old_workers, True, LIMIT)
    assert failures == []


def test_a_worker_that_is_patched_after_the_preload_can_use_tls(shop: Deployment) -> None:
    shop.start(MODES["gunicorn gevent preload"].command)
    shop.workers(2)
    assert shop.get("/tls")


def test_workers_that_cannot_see_their_master_leave_the_registration_to_it(shop: Deployment) -> None:
    # It is in the way of the table of processes.
    (shop.directory / f"kengerkit-{os.getuid()}").touch()
    shop.start(f"{GUNICORN} --preload")
    old_workers = shop.workers(2)
    revision = eventually(shop.node, True, LIMIT)["mod_revision"]

    shop.server.send_signal(signal.SIGHUP)
    eventually(lambda: not any(Path(f"/proc/{pid}").exists() for pid in old_workers), True, LIMIT)
    assert shop.node()["mod_revision"] == revision


def test_a_signal_to_one_uwsgi_worker_or_its_child_ends_only_that_process(shop: Deployment) -> None:
    shop.start(UWSGI)
    workers = shop.workers(2)
    node_id = shop.node()["id"]
    shop.get("/fork")
    shop.expect_heartbeats()
    assert shop.workers(2) == workers

    os.kill(min(workers), signal.SIGTERM)
    shop.workers(1, lambda seen: seen["pid"] not in workers)
    shop.expect_heartbeats()
    assert shop.node()["id"] == node_id


def test_the_uwsgi_master_has_no_thread_that_could_hold_the_gil_at_a_fork(shop: Deployment) -> None:
    shop.start(f"{UWSGI} --mule")
    shop.workers(2)
    assert len(os.listdir(f"/proc/{shop.server.pid}/task")) == 1

    value = shop.change()["value"]
    eventually(lambda: len(list(shop.directory.glob(f"{value}-*"))), 3, LIMIT)


def test_a_rejected_token_stops_the_uwsgi_master(shop: Deployment) -> None:
    shop.start(UWSGI, token="wrong")
    assert shop.server.wait(LIMIT) != 0
    assert "RuntimeError: the registry refuses" in shop.log()


@pytest.mark.parametrize("name", ["uwsgi", "hypercorn", "gunicorn gevent preload patched"])
def test_a_server_stops_while_the_registry_hangs(shop: Deployment, name: str) -> None:
    shop.start(MODES[name].command, MODES[name].traits, drain_timeout=1)
    shop.workers(2)
    shop.cluster.members[0].send_signal(signal.SIGSTOP)
    shop.server.terminate()
    shop.server.wait(LIMIT)


@pytest.mark.parametrize(
    ("mode", "remedy", "deregisters"),
    [
        (Mode(UWSGI.replace("--http-socket", "--http")), "--http-socket", True),
        (Mode(UWSGI.replace("--http-socket", "--lazy-apps --http")), "--http-socket", True),
        (Mode(UWSGI.replace("--die-on-term", ""), signum=signal.SIGQUIT), "--die-on-term", True),
        (Mode(f"{UWSGI} --hook-master-start 'unix_signal:15 gracefully_kill_them_all'"), "--die-on-term", False),
        (Mode(f"{UWSGI} --set die-on-term=Off", signum=signal.SIGQUIT), "--die-on-term", True),
        (Mode(UWSGI.replace("--master", "")), "--master", False),
        (Mode(UWSGI.replace("--add-header Connection:close", "")), "--add-header Connection:close", True),
        (Mode(UWSGI, "gevent-before"), "--gevent", False),
        (Mode(f"{UWSGI} --idle 600"), "--cheaper", True),
    ],
)
def test_the_log_names_the_option_that_uwsgi_needs(
    shop: Deployment, mode: Mode, remedy: str, deregisters: bool
) -> None:
    """Each remedy leads to one of `MODES`, which have no hint and no failed request."""
    shop.start(mode.command, mode.traits)
    shop.workers(2)
    (hint,) = (line for line in shop.log().splitlines() if HINT in line)
    assert remedy in hint

    if deregisters:
        shop.expect_heartbeats()
        stop(shop, mode.signum)
