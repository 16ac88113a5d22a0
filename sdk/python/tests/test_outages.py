"""Views that start while real members are down. `matrix/test_new_workers.py` has more servers."""

import asyncio
import queue
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import requests
from conftest import LIMIT, TOKEN
from launcher import Cluster, eventually
from outages import OUTAGES, assert_new_workers_serve, failing, saved, store

from kengerkit import KengerClient, ServerError, http
from kengerkit._process import handover
from kengerkit._views import fallback, feed, follower


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, "--election-timeout-min=", "--election-timeout-max=") as cluster:
        yield cluster


def watch(cluster, on_change=None, token=TOKEN, **options):
    # A wait that does not fall back outlasts the test.
    return closing(KengerClient(cluster.urls, token, 10 * LIMIT, **options).config.watch("shop.", on_change))


def save(cluster, port, token=TOKEN):
    store(cluster, port)
    with watch(cluster, token=token) as view:
        view.wait(allow_stale=False)
        eventually(lambda: any(f'"{port}"' in path.read_text() for path in saved(cluster.directory)))


@pytest.mark.parametrize("traits", ["", "no-wait"])
def test_gunicorn_replaces_its_workers(cluster, traits):
    assert_new_workers_serve(cluster, "gunicorn reader:wsgi --bind ADDRESS --max-requests 5", "killed", traits)


@pytest.mark.parametrize(("outage", "source", "port"), [("frozen", "saved state", 1), ("two killed", "stale state", 2)])
def test_a_view_starts_from_the_newer_state_and_catches_up(cluster, caplog, outage, source, port):
    save(cluster, 1)
    store(cluster, 2)
    ports = queue.Queue()

    with failing(cluster, *OUTAGES[outage]):
        caplog.clear()
        view = cluster.enter_context(watch(cluster, lambda update: ports.put(update.values["shop.port"])))
        assert asyncio.run(asyncio.wait_for(view.wait_async(), LIMIT)).get("shop.port") == port
        assert ports.get(timeout=LIMIT) == port
        assert view.error

        with pytest.raises(TimeoutError):
            view.wait(0.1, allow_stale=False)
        with pytest.raises((ServerError, requests.RequestException)):
            KengerClient(cluster.urls, TOKEN, 0.2).config.get("shop.port")

    store(cluster, 3)
    later = list(iter(lambda: ports.get(timeout=LIMIT), 3))
    assert all(seen > port for seen in later)
    assert view.wait(allow_stale=False).error is None
    (warning,) = [message for message in caplog.messages if " uses " in message]
    assert source in warning
    assert " s old" in warning


def test_a_member_that_is_behind_yields_to_the_file_and_to_the_majority(cluster):
    store(cluster, 1)
    cluster.stop_member(0)
    save(cluster, 2)
    cluster.kill_member(1)
    cluster.kill_member(2)
    # The others cannot reach it at this port, nor it them.
    cluster.flags += (f"--listen-peer={cluster.hosts[0]}:15002",)
    cluster.start_member(0)
    cluster.flags = cluster.flags[:-1]

    with watch(cluster, cache_dir="off") as without_file:
        assert without_file.wait().get("shop.port") == 1
        with watch(cluster) as with_file:
            eventually(lambda: with_file._replica.fallback.has_member_state)
            assert with_file.wait().get("shop.port") == 2

        cluster.start_member(1)
        cluster.start_member(2)
        eventually(lambda: without_file.get("shop.port"), 2)
        assert not requests.get(f"{cluster.urls[0]}/readyz", timeout=LIMIT).ok


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGSTOP])
def test_no_error_of_a_failover_makes_a_view_fall_back(cluster, caplog, monkeypatch, signum):
    # A busy machine may need several elections.
    monkeypatch.setattr(fallback, "PATIENCE", LIMIT)
    save(cluster, 1)
    store(cluster, 2)
    updates = queue.Queue()

    with failing(cluster, [cluster.leader()], signum), watch(cluster, updates.put) as view:
        assert view.wait().values == updates.get(timeout=LIMIT).values == {"shop.port": 2}
        assert " uses " not in caplog.text


def test_a_timeout_of_the_caller_replaces_the_default_patience(cluster, monkeypatch):
    monkeypatch.setattr(fallback, "PATIENCE", 0.5)
    save(cluster, 1)
    store(cluster, 2)

    with ThreadPoolExecutor() as pool:
        with failing(cluster, *OUTAGES["killed"]):
            view = cluster.enter_context(watch(cluster))
            port = pool.submit(lambda: view.wait(LIMIT).get("shop.port"))
            time.sleep(1.5)
        assert port.result() == 2


def test_only_the_first_view_of_an_outage_waits_long(cluster, cache_folder, monkeypatch):
    save(cluster, 1)
    with failing(cluster, *OUTAGES["killed"]):
        first = cluster.enter_context(watch(cluster)).wait()
        eventually(lambda: list(cache_folder.glob("*.outage")))

        monkeypatch.setattr(fallback, "PATIENCE", 10 * LIMIT)
        with watch(cluster) as second:
            assert asyncio.run(asyncio.wait_for(second.wait_async(), LIMIT)).get("shop.port") == 1

    first.wait(allow_stale=False)
    eventually(lambda: list(cache_folder.glob("*.outage")), [])


@pytest.mark.parametrize("is_pinned", [False, True])
def test_after_an_outage_a_view_gets_the_current_state_although_the_first_member_hangs(
    cluster, caplog, monkeypatch, is_pinned
):
    token = cluster.token("shop", "admin") if is_pinned else TOKEN
    save(cluster, 1, token)
    store(cluster, 2)
    # The same proportions, with room for a busy machine.
    monkeypatch.setattr(fallback, "PATIENCE_IN_OUTAGE", LIMIT / 4)
    monkeypatch.setattr(http, "PATIENCE_MIN", LIMIT / 2)
    monkeypatch.setattr(http, "CONNECT_TIMEOUT", LIMIT / 2)
    monkeypatch.setattr(feed, "IDLE_TIMEOUT", LIMIT)
    monkeypatch.setattr(follower, "STALE_TIMEOUT", LIMIT)

    with failing(cluster, [0], signal.SIGSTOP):
        eventually(lambda: KengerClient(cluster.urls[1:], TOKEN, 1).config.get("shop.port"), 2)
        client = KengerClient(cluster.urls, token)
        client._cache.note_outage()
        with client.config.watch("shop.") as view:
            assert view.get("shop.port") == 2
            assert view.error is None
            assert client.base_url != cluster.urls[0]

    assert " uses " not in caplog.text
    assert not client._cache.knows_outage()


def test_a_master_without_threads_starts_from_a_member(cluster, monkeypatch):
    store(cluster, 1)
    monkeypatch.setattr(handover, "forbids_threads", lambda: True)
    with failing(cluster, *OUTAGES["two frozen"]), watch(cluster) as view:
        assert view.wait().get("shop.port") == 1
        assert view.error
