"""Programs that read a view without waiting for it."""

import asyncio
import logging
import os
import queue
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from conftest import LIMIT, TOKEN, error, free_port
from launcher import Cluster, eventually
from outages import failing, saved, store

from kengerkit import AuthenticationError, KengerClient, NoNodeError, ServerError
from kengerkit._views import fallback, first_read, follower
from kengerkit._views import replica as _replica

JOB = f"""
import kengerkit
kengerkit._views.fallback.PATIENCE = kengerkit._process.exits.EXIT_TIMEOUT = {LIMIT}
client = kengerkit.KengerClient.from_env()
print(client.config.watch("shop.").get("shop.port"), client.discover("payments").pick().port)
"""


@pytest.fixture
def member(tmp_path, cache_folder):
    """The saved value is 1, and the current one 2."""
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        with KengerClient(cluster.urls, TOKEN).config.watch("shop."):
            eventually(lambda: saved(cache_folder))
        store(cluster, 2)
        yield cluster


@pytest.fixture
def patient(monkeypatch):
    """A read that waits in vain outlasts the test, and a busy machine causes no fallback."""
    monkeypatch.setattr(first_read, "BUDGET", 100 * LIMIT)
    monkeypatch.setattr(fallback, "PATIENCE", 100 * LIMIT)


def watch(member, on_change=None, **options):
    return closing(KengerClient(member.urls, TOKEN, 100 * LIMIT, **options).config.watch("shop.", on_change))


def frozen(member):
    return failing(member, [0], signal.SIGSTOP)


def warnings(caplog):
    return [message for message in caplog.messages if "uses the saved state" in message]


@pytest.mark.parametrize("is_saved", [False, True])
def test_each_run_of_a_job_gets_the_current_flag_and_node(member, monkeypatch, is_saved):
    if not is_saved:
        monkeypatch.setenv("KENGER_CACHE_DIR", "off")
    env = {**os.environ, "KENGER_ENDPOINTS": member.api, "KENGER_TOKEN": TOKEN}
    member.call("upstream/node/deregister", {"ns": "payments", "host": "127.0.0.1", "port": 1})

    for port in range(2, 6):
        result = subprocess.run([sys.executable, "-c", JOB], env=env, capture_output=True, text=True, timeout=LIMIT)
        assert (result.stdout, result.stderr) == (f"{port} {port}\n", "")
        store(member, port + 1)
        member.call("upstream/node/deregister", {"ns": "payments", "host": "127.0.0.1", "port": port})


def test_concurrent_reads_all_wait_and_no_callback_gets_the_saved_state(member, patient, caplog):
    updates = []
    with ThreadPoolExecutor() as pool:
        with frozen(member):
            view = member.enter_context(watch(member, updates.append))
            # By now, the saved state is loaded.
            time.sleep(2 * follower.LATE_AFTER)
            reads = [pool.submit(view.get, "shop.port") for _ in range(3)]
            time.sleep(follower.LATE_AFTER)
        assert [read.result() for read in reads] == [2, 2, 2]

    eventually(lambda: [update.values for update in updates], [{"shop.port": 2}])
    assert warnings(caplog) == []


def test_a_read_outlasts_an_election(member, registry, patient, caplog):
    registry.answers["watch"] = error(503, "no_leader")
    config = KengerClient([*member.urls, registry.url], TOKEN, 100 * LIMIT).config
    with config.watch("shop."):
        eventually(lambda: len(saved(member.directory)), 2)
    store(member, 3)

    with ThreadPoolExecutor() as pool:
        with failing(member, [0], signal.SIGKILL):
            view = member.enter_context(closing(config.watch("shop.")))
            read = pool.submit(view.get, "shop.port")
            eventually(lambda: isinstance(view.error, ServerError))
        assert read.result() == 3
    assert warnings(caplog) == []


def test_a_read_outlasts_the_restart_of_the_only_member(member, patient, caplog):
    member.kill_member(0)
    with ThreadPoolExecutor() as pool, watch(member) as view:
        read = pool.submit(view.get, "shop.port")
        eventually(lambda: view.error)
        member.start()
        assert read.result() == 2
    assert warnings(caplog) == []


READS = {
    "get": lambda client: client.config.watch("shop.").get("shop.port", "default"),
    "values": lambda client: client.config.watch("shop.").values,
    "nodes": lambda client: client.discover("payments").nodes,
    "pick": lambda client: client.discover("payments").pick(),
}


@pytest.mark.parametrize("read", READS)
def test_a_read_without_any_state_raises(read):
    with pytest.raises(NoNodeError if read == "pick" else TimeoutError, match="refused"):
        READS[read](KengerClient(f"127.0.0.1:{free_port()}", TOKEN, timeout=1))


@pytest.mark.parametrize("read", READS)
def test_a_read_with_a_rejected_token_raises_without_waiting(registry, patient, read):
    with pytest.raises(NoNodeError if read == "pick" else AuthenticationError, match="unauthenticated"):
        READS[read](KengerClient(registry.url, "wrong", 100 * LIMIT))


def test_reads_wait_once_and_the_view_keeps_trying(member, monkeypatch):
    monkeypatch.setattr(first_read, "BUDGET", 0.5)
    member.kill_member(0)
    with watch(member, cache_dir="off") as view:
        with pytest.raises(TimeoutError):
            view.get("shop.port")
        monkeypatch.setattr(first_read, "BUDGET", 100 * LIMIT)
        first_read._budgets.clear()
        with pytest.raises(TimeoutError):
            view.get("shop.port")

        member.start()
        eventually(lambda: view.get("shop.port"), 2)


def test_the_waits_of_all_views_share_one_budget(member, monkeypatch):
    monkeypatch.setattr(first_read, "BUDGET", 2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        started_at = time.monotonic()
        for token in range(10):
            with pytest.raises(TimeoutError):
                READS["get"](KengerClient(f"127.0.0.1:{silent.getsockname()[1]}", f"token-{token}"))
        assert 1.8 < time.monotonic() - started_at < 10

    with watch(member) as of_another_registry:
        assert of_another_registry.get("shop.port") == 2


def test_the_budget_is_refilled_after_a_while(monkeypatch):
    monkeypatch.setattr(first_read, "BUDGET", 0.2)
    monkeypatch.setattr(first_read, "REFILL_AFTER", 0)
    client = KengerClient(f"127.0.0.1:{free_port()}", TOKEN)
    for _ in range(3):
        started_at = time.monotonic()
        with pytest.raises(TimeoutError):
            READS["get"](client)
        assert time.monotonic() - started_at > 0.15


def test_a_new_registry_at_the_same_address_is_read_although_a_view_follows_the_old_one(
    member, patient, cache_folder, monkeypatch
):
    monkeypatch.setattr(_replica, "PATIENCE", 0)
    left_over = member.enter_context(watch(member)).wait()
    member.kill_member(0)
    eventually(lambda: list(cache_folder.glob("*.outage")))

    member.data_dir(0).rename(member.directory / "old")
    member.start()
    store(member, 3)
    eventually(lambda: "belongs to cluster" in str(left_over.error))

    with watch(member) as view:
        assert view.get("shop.port") == 3


def test_a_view_that_keeps_failing_notes_no_outage_while_others_connect(member, monkeypatch):
    monkeypatch.setattr(_replica, "PATIENCE", LIMIT)
    with watch(member) as view:
        replica = view.wait()._replica
        replica._failing_since = time.monotonic() - LIMIT
        replica.fail(ConnectionError(), replica.file_name())
        assert not replica.cache.knows_outage()


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGSTOP])
def test_in_an_outage_reads_and_callbacks_get_the_saved_state_with_one_warning(member, caplog, monkeypatch, signum):
    # Only the evidence of an outage may end the wait.
    monkeypatch.setattr(fallback, "LOOKUP_ALLOWANCE", 100 * LIMIT)
    monkeypatch.setattr(first_read, "BUDGET", 100 * LIMIT)
    monkeypatch.setattr(fallback, "PATIENCE", 0.3)
    monkeypatch.setattr(follower, "STALE_ROUND_TIMEOUT", 0.3)
    updates = []
    with failing(member, [0], signum), watch(member, updates.append) as view:
        assert view.get("shop.port") == 1
        assert view.values == {"shop.port": 1}
        eventually(lambda: [update.values for update in updates], [{"shop.port": 1}])
        assert len(warnings(caplog)) == 1


def test_a_read_in_a_known_outage_waits_only_briefly(member, patient, caplog):
    KengerClient(member.urls, TOKEN)._cache.note_outage()
    with frozen(member), watch(member) as view:
        assert view.get("shop.port") == 1
    assert len(warnings(caplog)) == 1


@pytest.mark.parametrize("cache_dir", [None, "off"])
def test_a_read_in_an_event_loop_waits(member, patient, cache_dir):
    async def read():
        with watch(member, cache_dir=cache_dir) as view:
            return view.get("shop.port")

    assert asyncio.run(read()) == 2


def test_a_read_in_a_callback_waits(member, patient):
    ports = queue.Queue()

    def read_another(_):
        with watch(member, cache_dir="off") as other:
            ports.put(other.get("shop.port"))

    with watch(member, read_another):
        assert ports.get(timeout=LIMIT) == 2


def test_a_rejected_token_ends_the_wait_without_the_saved_state(member, patient, cache_folder):
    token = member.token("shop", "admin")
    config = KengerClient(member.urls, token).config
    with config.watch("shop."):
        eventually(lambda: len(saved(cache_folder)), 2)
    member.ctl("token", "revoke", "shop")

    with closing(config.watch("shop.")) as view, pytest.raises(AuthenticationError):
        view.get("shop.port", "default")


@pytest.mark.parametrize("is_down", [False, True])
def test_a_log_filter_that_reads_a_watch_does_not_wait_for_its_own_thread(member, patient, caplog, is_down):
    views = queue.Queue()
    seen = {}

    def add_port(record):
        # Earlier tests may have left views that still log.
        if member.hosts[0] in record.getMessage() or record.name == "shop":
            views.put(view := views.get(timeout=LIMIT))
            seen.setdefault(record.name.partition(".")[0], view.get("shop.port", "default"))
        return True

    caplog.set_level(logging.DEBUG)
    caplog.handler.addFilter(add_port)
    if is_down:
        member.kill_member(0)
    try:
        with watch(member, cache_dir="off") as view:
            views.put(view)
            if is_down:
                eventually(lambda: seen.get("kengerkit"), "default")
                member.start()
            logging.getLogger("shop").info("starting")
    finally:
        caplog.handler.removeFilter(add_port)
    assert (seen["urllib3"], seen["shop"]) == ("default", 2)


READ_UNDER_LOG_LOCK = f"""
import logging.config, sys, kengerkit
kengerkit._views.fallback.PATIENCE = {LIMIT}

def read():
    print(kengerkit.KengerClient.from_env().config.watch("shop.").get("shop.port", "default"))

class Alert(logging.Handler):
    def __init__(self):
        super().__init__()
        if sys.argv[1] == "setup":
            read()

    def emit(self, record):
        if sys.argv[1] == "emit" and record.name == "shop":
            read()

root = dict(level="DEBUG", handlers=["alert"])
logging.config.dictConfig(dict(version=1, handlers=dict(alert={{"()": Alert}}), root=root))
logging.getLogger("shop").error("failed")
"""


@pytest.mark.parametrize("place", ["setup", "emit"])
@pytest.mark.parametrize("members", [1, 2])
def test_a_reader_that_holds_a_lock_of_logging_gets_the_current_value(member, place, members):
    endpoints = ",".join([f"127.0.0.1:{free_port()}", member.api][-members:])
    env = {**os.environ, "KENGER_ENDPOINTS": endpoints, "KENGER_TOKEN": TOKEN}
    command = [sys.executable, "-c", READ_UNDER_LOG_LOCK, place]
    assert subprocess.check_output(command, env=env, text=True, timeout=LIMIT) == "2\n"


BRIDGED_LOGGING = """
import logging, threading, kengerkit

sink_lock, is_bridged = threading.Lock(), threading.Event()

class Bridge(logging.Handler):
    def emit(self, record):
        is_bridged.set()
        with sink_lock:
            pass

class Sink(logging.Handler):
    def emit(self, record):
        with sink_lock:
            view = kengerkit.KengerClient.from_env().config.watch("shop.")
            is_bridged.wait()
            print(view.get("shop.port"))

logging.basicConfig(level=0, handlers=[Bridge()])
Sink().handle(logging.makeLogRecord({}))
"""


def test_such_a_reader_needs_no_lock_that_the_thread_of_the_feed_holds(member):
    """As with loguru, whose bridge from `logging` waits for the sink while it holds the handler's lock."""
    env = {**os.environ, "KENGER_ENDPOINTS": member.api, "KENGER_TOKEN": TOKEN}
    assert subprocess.check_output([sys.executable, "-c", BRIDGED_LOGGING], env=env, text=True, timeout=LIMIT) == "2\n"


def test_such_a_reader_gets_the_saved_value_during_an_outage(member):
    env = {**os.environ, "KENGER_ENDPOINTS": ",".join(member.urls), "KENGER_TOKEN": TOKEN}
    member.kill_member(0)
    command = [sys.executable, "-c", READ_UNDER_LOG_LOCK, "emit"]
    assert subprocess.check_output(command, env=env, text=True, timeout=LIMIT) == "1\n"


def test_a_read_without_a_registry_raises_although_the_clock_is_frozen(member, monkeypatch):
    member.kill_member(0)
    view = KengerClient(member.urls, TOKEN, timeout=0.2, cache_dir="off").config.watch("shop.")
    now = time.monotonic()
    monkeypatch.setattr(time, "monotonic", lambda: now)
    with ThreadPoolExecutor() as pool:
        read = pool.submit(view.get, "shop.port", "default")
        try:
            assert isinstance(read.exception(LIMIT), TimeoutError)
        finally:
            monkeypatch.undo()
            view.close()
