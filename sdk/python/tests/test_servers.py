"""Services under the usual servers, as processes of their own."""

import os
import signal
import time
from pathlib import Path

import pytest
from conftest import LIMIT, FakeRegistry, Serve
from launcher import wait_until

from kengerkit._process.signals import REPETITION

GUNICORN = ["gunicorn", "wsgi:app", "--bind=127.0.0.1:PORT"]
UVICORN = ["uvicorn", "asgi:app", "--port=PORT"]
#: Arguments for Python's `-m`, the number of processes that call `start`, and the exit status after SIGTERM.
SERVERS = {
    "flask": (["wsgi"], 1, -signal.SIGTERM),
    "flask with reloader": (["wsgi", "--reloader"], 2, 0),
    "uvicorn": (UVICORN, 1, -signal.SIGTERM),
    "uvicorn in the program": (["asgi"], 1, -signal.SIGTERM),
    "uvicorn with workers": ([*UVICORN, "--workers=2"], 2, 0),
    "aiohttp": (["aio"], 1, 0),
    "aiohttp with start in the loop": (["aio", "--late"], 1, 0),
    "aiohttp under gunicorn": (
        ["gunicorn", "aio:app", "--bind=127.0.0.1:PORT", "-k", "aiohttp.GunicornWebWorker"],
        1,
        0,
    ),
    "gunicorn": ([*GUNICORN, "--workers=2"], 2, 0),
    "gunicorn with threads": ([*GUNICORN, "--workers=2", "--threads=2"], 2, 0),
    "gunicorn with preload": ([*GUNICORN, "--workers=2", "--preload"], 1, 0),
}


@pytest.mark.parametrize(
    ("server", "is_for_all"),
    [(server, False) for server in SERVERS] + [("uvicorn with workers", True), ("gunicorn", True)],
)
def test_the_service_answers_until_it_is_drained_and_ends_as_usual(
    registry: FakeRegistry, serve: Serve, server: str, is_for_all: bool, tmp_path: Path
) -> None:
    arguments, processes, status = SERVERS[server]
    registry.ttl_seconds = 1
    service = serve(registry.url, arguments, processes)
    wait_until("a heartbeat follows", lambda: registry.count("heartbeat") >= 2)
    assert registry.count("register") == 1, "all processes share one registration"
    registry.is_drained = False
    if is_for_all:
        # As systemd does.
        os.killpg(service.process.pid, signal.SIGTERM)
    else:
        service.process.send_signal(signal.SIGTERM)
    wait_until("it drains", lambda: "drain" in registry.paths())
    for _ in range(5):
        assert service.ask(), "it answers while it drains"
        time.sleep(0.1)
    registry.is_drained = True
    assert service.process.wait(LIMIT) == status
    assert not registry.nodes
    if "aiohttp" in server:
        assert (tmp_path / "cleaned-up").exists()


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_a_second_signal_ends_the_service_at_once(registry: FakeRegistry, serve: Serve, signum: int) -> None:
    service = serve(registry.url, ["wsgi"])
    registry.is_drained = False
    service.process.send_signal(signum)
    wait_until("it drains", lambda: "drain" in registry.paths())
    # An earlier signal would count as a repetition of the first.
    time.sleep(REPETITION)
    before = time.monotonic()
    service.process.send_signal(signum)
    service.process.wait(LIMIT)
    assert time.monotonic() - before < 10, "it has waited for the drain timeout"


def test_another_signal_at_once_does_not_interrupt_the_draining(registry: FakeRegistry, serve: Serve) -> None:
    service = serve(registry.url, ["wsgi"])
    registry.is_drained = False
    for signum in (signal.SIGINT, signal.SIGTERM):
        service.process.send_signal(signum)
        time.sleep(0.05)
    wait_until("it drains", lambda: "drain" in registry.paths())
    assert service.ask(), "it answers while it drains"
    registry.is_drained = True
    service.process.wait(LIMIT)
    assert not registry.nodes


@pytest.mark.parametrize("event", ["a worker is killed", "a worker is stopped", "a reload", "a worker is recycled"])
def test_the_node_stays_while_gunicorn_replaces_workers(registry: FakeRegistry, serve: Serve, event: str) -> None:
    is_single = event == "a worker is recycled"
    registry.ttl_seconds = 1
    service = serve(
        registry.url, [*GUNICORN, *(["--max-requests=5"] if is_single else ["--workers=2"])], 1 if is_single else 2
    )
    first = service.ask()
    assert first
    if event == "a worker is killed":
        os.kill(first, signal.SIGKILL)
    elif event == "a worker is stopped":
        os.kill(first, signal.SIGTERM)
    elif event == "a reload":
        service.process.send_signal(signal.SIGHUP)
    workers = {first}

    def is_replaced() -> bool:
        worker = service.ask()
        if worker:
            workers.add(worker)
        return len(workers) >= (2 if is_single else 3)

    wait_until("a new worker answers", is_replaced)
    sent = registry.count("heartbeat")
    wait_until("heartbeats continue", lambda: registry.count("heartbeat") >= sent + 2)
    assert registry.count("deregister") == 0
    service.process.send_signal(signal.SIGTERM)
    assert service.process.wait(LIMIT) == 0
    assert not registry.nodes
