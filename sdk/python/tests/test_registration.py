"""A registered service under faults of the registry."""

import asyncio
import fcntl
import logging
import os
import signal
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any, Callable

import pytest
from conftest import LIMIT, TOKEN, FakeRegistry, error, fake_registry
from launcher import wait_until

from kengerkit import AuthenticationError, KengerClient, ServiceRegistry
from kengerkit._registration.processes import Processes
from kengerkit._system.files import private_folder

Start = Callable[..., ServiceRegistry]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts services, and stops them after the test."""
    started: list[ServiceRegistry] = []

    def start(*members: str, token: str = TOKEN, **settings: Any) -> ServiceRegistry:
        settings = {"host": "127.0.0.2", "heartbeat_interval": 0.3, "drain_timeout": 0.5, **settings}
        service = ServiceRegistry(KengerClient(members, token), "web", 8000 + len(started), **settings)
        started.append(service)
        service.start()
        return service

    yield start
    for service in started:
        service.stop()


def test_a_service_registers_with_everything_that_it_declares(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url, weight=0, version="v2", metadata={"team": "a"}, zone="eu-1a", health_path="/ready")
    assert service.is_running
    assert service.is_registered
    assert registry.nodes[("web", "127.0.0.2", 8000)] == {
        "ns": "web",
        "host": "127.0.0.2",
        "port": 8000,
        "weight": 0,
        "health_path": "/ready",
        "metadata": {"team": "a", "version": "v2"},
        "zone": "eu-1a",
    }


def test_at_least_three_heartbeats_come_within_the_time_to_live(registry: FakeRegistry, start: Start) -> None:
    registry.ttl_seconds = 1
    start(registry.url, heartbeat_interval=60)
    wait_until("there are heartbeats", lambda: registry.count("heartbeat") >= 4)
    times = [at for path, _, at in registry.requests if path == "heartbeat"]
    gaps = sorted(later - earlier for earlier, later in zip(times, times[1:]))
    # A stall of the machine may stretch one gap.
    assert gaps[0] < 0.5
    assert gaps[-2] < 1


def test_a_node_that_the_registry_has_forgotten_registers_again_at_once(registry: FakeRegistry, start: Start) -> None:
    start(registry.url, heartbeat_interval=1.5)
    wait_until("there is a heartbeat", lambda: registry.count("heartbeat"))
    registry.nodes.clear()
    wait_until("it is registered again", lambda: registry.nodes)
    last = max(index for index, path in enumerate(registry.paths()) if path == "register")
    (lost, _, when), (_, _, again) = registry.requests[last - 1 : last + 1]
    assert lost == "heartbeat"
    assert again - when < 1.3, "it has waited for the next heartbeat"


def test_a_service_starts_without_a_registry_and_is_registered_later(start: Start) -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        before = time.monotonic()
        service = start(f"http://127.0.0.1:{port}")
        assert time.monotonic() - before < 4
        assert service.is_running
        assert not service.is_registered
    with fake_registry(port) as registry:
        wait_until("it is registered", lambda: registry.nodes)
        service.stop()


def test_a_refused_service_raises_and_sends_nothing_more(registry: FakeRegistry, start: Start) -> None:
    with pytest.raises(RuntimeError, match="unauthenticated") as raised:
        start(registry.url, token="wrong")
    assert isinstance(raised.value.__cause__, AuthenticationError)
    wait_until("the thread ends", lambda: "kengerkit" not in [thread.name for thread in threading.enumerate()])


@pytest.mark.parametrize("fault", ["refuses", "hangs", "has no leader", "is another program"])
def test_heartbeats_reach_another_member(registry: FakeRegistry, start: Start, fault: str) -> None:
    with fake_registry() as first, socket.create_server(("127.0.0.1", 0)) as silent:
        urls = {"refuses": "http://127.0.0.1:1", "hangs": f"http://127.0.0.1:{silent.getsockname()[1]}"}
        first.answers = {name: error(503, "no_leader") for name in ("register", "heartbeat")}
        if fault == "is another program":
            first.answers = dict.fromkeys(("register", "heartbeat"), (502, b"<html>"))
        start(urls.get(fault, first.url), registry.url)
        wait_until("the other member gets heartbeats", lambda: registry.count("heartbeat") >= 2)
        assert first.count("register") <= 1


@pytest.mark.parametrize("answer", [(500, b""), (200, b"[]"), (200, b"{"), error(429, "too_many_requests")])
def test_heartbeats_survive_any_answer(registry: FakeRegistry, start: Start, answer: tuple[int, Any]) -> None:
    start(registry.url)
    registry.answers["heartbeat"] = answer
    failed = registry.count("heartbeat")
    wait_until("heartbeats are repeated", lambda: registry.count("heartbeat") >= failed + 3)
    registry.answers.clear()
    good = registry.count("heartbeat")
    wait_until("heartbeats continue", lambda: registry.count("heartbeat") >= good + 2)


def test_each_cause_of_an_outage_and_its_end_are_logged_once(
    registry: FakeRegistry, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    start(registry.url)
    for status, name in (500, "internal"), (401, "unauthenticated"):
        registry.answers["heartbeat"] = error(status, name)
        registry.requests.clear()
        wait_until("heartbeats fail repeatedly", lambda: registry.count("heartbeat") >= 3)

    registry.answers.clear()
    wait_until("the recovery is logged", lambda: "confirms" in caplog.text)
    assert [caplog.text.count(text) for text in ("is internal", "is unauthenticated", "confirms")] == [1, 1, 1]


def test_an_outage_is_logged_at_its_start_and_end_with_a_rare_reminder(registry, start, caplog, monkeypatch):
    def fail(*errors):
        for status, name in errors:
            registry.answers["heartbeat"] = error(status, name)
            registry.requests.clear()
            wait_until("heartbeats fail", lambda: registry.count("heartbeat") >= 2)
        registry.answers.clear()
        wait_until("the end is logged", lambda: "confirms" in caplog.text)
        warnings = caplog.text.count("did not confirm")
        caplog.clear()
        return warnings

    start(registry.url)
    assert fail((503, "no_leader"), (503, "not_ready"), (504, "outcome_unknown")) == 1
    monkeypatch.setattr("kengerkit._registration.retries.REMINDER_INTERVAL", 0)
    assert fail((503, "no_leader"), (503, "no_leader")) > 1


def test_the_token_is_in_no_log(registry: FakeRegistry, start: Start, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    service = start(registry.url, "http://127.0.0.1:1")
    registry.answers["heartbeat"] = error(500, "internal")
    wait_until("an error is logged", lambda: "did not confirm" in caplog.text)
    service.stop()
    assert TOKEN not in caplog.text


def test_a_service_ends_by_draining_then_deregistering(registry: FakeRegistry, start: Start) -> None:
    earlier_threads = set(threading.enumerate())
    service = start(registry.url, drain_timeout=5)
    (keep_alive,) = (thread for thread in set(threading.enumerate()) - earlier_threads if thread.name == "kengerkit")
    registry.is_drained = False

    def finish_requests() -> None:
        wait_until("it drains", lambda: registry.count("drain"))
        registry.is_drained = True

    threading.Thread(target=finish_requests).start()
    service.stop()
    service.stop()
    assert not service.is_running
    end = registry.paths()[registry.paths().index("drain") :]
    assert (set(end[:-1]), end[-1]) == ({"drain"}, "deregister")
    wait_until("nothing can send a request any more", lambda: not keep_alive.is_alive())
    assert registry.paths()[-1] == "deregister"
    service.start()
    assert registry.nodes


def test_requests_that_do_not_end_delay_the_end_by_the_drain_timeout(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url, drain_timeout=0.7)
    registry.is_drained = False
    before = time.monotonic()
    service.stop()
    assert 0.7 <= time.monotonic() - before < 4
    assert registry.nodes == {}


@pytest.mark.parametrize(
    "answer", [error(404, "path_not_found"), (404, b"Not Found"), error(405, "method_not_allowed")]
)
def test_a_registry_that_cannot_drain_gets_the_deregistration_first(
    registry: FakeRegistry, start: Start, answer: tuple[int, Any]
) -> None:
    service = start(registry.url, drain_timeout=1.5)
    registry.answers["drain"] = answer
    before = time.monotonic()
    service.stop()
    assert time.monotonic() - before >= 1.5
    path, _, at = registry.requests[-1]
    assert path == "deregister"
    assert at - before < 1.5


def test_a_service_whose_token_was_removed_finishes_its_requests(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url, drain_timeout=1.5)
    registry.answers["drain"] = registry.answers["deregister"] = error(401, "unauthenticated")
    before = time.monotonic()
    service.stop()
    assert time.monotonic() - before >= 1.5


def test_a_registry_that_is_away_does_not_delay_the_end(start: Start) -> None:
    with fake_registry() as registry:
        service = start(registry.url, drain_timeout=LIMIT)
        wait_until("there is a heartbeat", lambda: registry.count("heartbeat"))
    before = time.monotonic()
    service.stop()
    assert time.monotonic() - before < LIMIT / 3


def test_a_forked_process_does_not_lock_the_others_out() -> None:
    processes = Processes("demo/127.0.0.1:1")

    def fork(_: object) -> int:
        child = os.fork()
        if child == 0:
            time.sleep(30)
            os._exit(0)
        return child

    child = processes._update(fork)
    try:
        with open(private_folder(processes._directory) / processes._name) as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)


def test_a_registry_that_hangs_does_not_keep_the_signal(registry: FakeRegistry, start: Start) -> None:
    received: list[int] = []
    before = signal.signal(signal.SIGTERM, lambda signum, _: received.append(signum))
    try:
        start(registry.url, drain_timeout=0.5)
        wait_until("there is a heartbeat", lambda: registry.count("heartbeat"))
        registry.hangs = True
        at = time.monotonic()
        os.kill(os.getpid(), signal.SIGTERM)
        wait_until("the program has the signal", lambda: bool(received))
        assert time.monotonic() - at < 4
    finally:
        signal.signal(signal.SIGTERM, before)


def test_without_auto_deregister_the_node_stays(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url, auto_deregister=False)
    handler = signal.getsignal(signal.SIGTERM)
    service.stop()
    assert handler is signal.SIG_DFL
    assert registry.nodes
    assert service.deregister()
    assert not registry.nodes


def test_a_node_that_the_user_deregistered_stays_away(registry: FakeRegistry, start: Start) -> None:
    registry.ttl_seconds = 1
    service = start(registry.url)
    assert service.deregister()
    # Longer than the time to live. No event marks a registration that does not happen.
    time.sleep(1.5)
    assert not registry.nodes
    assert service.register()
    sent = registry.count("heartbeat")
    wait_until("heartbeats continue", lambda: registry.count("heartbeat") > sent)


def test_a_forked_process_neither_sends_heartbeats_nor_deregisters(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url)
    child = os.fork()
    if child == 0:
        # The worker of a pool, which believes to have the service of its parent.
        try:
            service.start()
            is_fine = service.is_running and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            is_fine = is_fine and threading.active_count() == 1
            service.stop()
            os._exit(0 if is_fine else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert service.is_running
    assert registry.nodes
    assert registry.count("register") == 1


def test_handlers_look_as_if_the_sdk_had_none(registry: FakeRegistry, start: Start) -> None:
    set_handler, before = signal.signal, signal.getsignal(signal.SIGINT)
    # The handler also gets the signal when the drain times out.
    service = start(registry.url, drain_timeout=30)
    assert signal.getsignal(signal.SIGINT) is before
    calls: list[int] = []

    def handler(signum: int, _: object) -> None:
        calls.append(signum)

    assert signal.signal(signal.SIGINT, handler) is before
    assert signal.getsignal(signal.SIGINT) is handler
    os.kill(os.getpid(), signal.SIGINT)
    wait_until("the handler gets the signal", lambda: calls)
    assert registry.paths()[-2:] == ["drain", "deregister"]
    assert signal.signal(signal.SIGINT, before) is handler
    service.stop()
    assert signal.signal is set_handler
    assert signal.getsignal(signal.SIGINT) is before


def test_a_service_can_stop_in_a_signal_handler(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url)
    before = signal.signal(signal.SIGUSR1, lambda *_: service.stop())
    os.kill(os.getpid(), signal.SIGUSR1)
    wait_until("it is deregistered", lambda: not registry.nodes)
    signal.signal(signal.SIGUSR1, before)


def test_a_service_can_stop_in_any_thread(registry: FakeRegistry, start: Start) -> None:
    service = start(registry.url)
    stopping = [threading.Thread(target=service.stop) for _ in range(2)]
    for thread in stopping:
        thread.start()
    for thread in stopping:
        thread.join()
    assert not registry.nodes
    calls: list[int] = []
    before = signal.signal(signal.SIGTERM, lambda signum, _: calls.append(signum))
    os.kill(os.getpid(), signal.SIGTERM)
    wait_until("the handler gets the signal", lambda: calls)
    signal.signal(signal.SIGTERM, before)


def test_the_health_path_is_sent_only_if_it_was_given(registry: FakeRegistry, start: Start) -> None:
    start(registry.url)
    start(registry.url, health_path="/api/status")
    assert [node.get("health_path") for node in registry.nodes.values()] == [None, "/api/status"]


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_an_event_loop_gets_each_signal_once(registry: FakeRegistry, start: Start, signum: int) -> None:
    async def main() -> None:
        received: asyncio.Queue[tuple[int, bool]] = asyncio.Queue()
        for number in (signum, signal.SIGUSR1):
            asyncio.get_running_loop().add_signal_handler(
                number, lambda number: received.put_nowait((number, bool(registry.nodes))), number
            )

        async def is_registered_at(number: int) -> bool:
            os.kill(os.getpid(), number)
            next_signal, is_registered = await asyncio.wait_for(received.get(), LIMIT)
            assert next_signal == number
            return is_registered

        service = start(registry.url)
        assert await is_registered_at(signal.SIGUSR1)
        assert not await is_registered_at(signum)
        assert not await is_registered_at(signal.SIGUSR1)
        service.stop()
        assert not await is_registered_at(signum)

    asyncio.run(main())
    assert signal.set_wakeup_fd(-1) == -1
