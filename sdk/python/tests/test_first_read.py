"""Programs that read a view without waiting for it, while an earlier run has saved its state."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from conftest import LIMIT, TOKEN, error
from launcher import Cluster, eventually
from outages import failing, saved, store

from kengerkit import KengerClient, ServerError, _fallback, _follower, _replica

JOB = f"""
import kengerkit
kengerkit._fallback.READ_PATIENCE = kengerkit._saver.EXIT_TIMEOUT = {LIMIT}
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
    monkeypatch.setattr(_fallback, "READ_PATIENCE", 100 * LIMIT, raising=False)
    monkeypatch.setattr(_fallback, "PATIENCE", 100 * LIMIT)


def watch(member, on_change=None, **options):
    return closing(KengerClient(member.urls, TOKEN, **options).config.watch("shop.", on_change))


def frozen(member):
    return failing(member, [0], signal.SIGSTOP)


def warnings(caplog):
    return [message for message in caplog.messages if "uses the saved state" in message]


def test_each_run_of_a_job_gets_the_current_flag_and_node(member):
    env = {**os.environ, "KENGER_ENDPOINTS": member.api, "KENGER_TOKEN": TOKEN}
    member.call("upstream/node/deregister", {"ns": "payments", "host": "127.0.0.1", "port": 1})
    first_job = JOB.replace('("payments")', '("payments").wait()')

    for port in range(2, 6):
        code = first_job if port == 2 else JOB
        result = subprocess.run([sys.executable, "-c", code], env=env, capture_output=True, text=True, timeout=LIMIT)
        assert (result.stdout, result.stderr) == (f"{port} {port}\n", "")
        store(member, port + 1)
        member.call("upstream/node/deregister", {"ns": "payments", "host": "127.0.0.1", "port": port})


def test_concurrent_reads_all_wait_and_no_callback_gets_the_saved_state(member, patient, caplog):
    updates = []
    with ThreadPoolExecutor() as pool:
        with frozen(member):
            view = member.enter_context(watch(member, updates.append))
            # By now, the saved state is loaded.
            time.sleep(2 * _follower.LATE_AFTER)
            reads = [pool.submit(view.get, "shop.port") for _ in range(3)]
            time.sleep(_follower.LATE_AFTER)
        assert [read.result() for read in reads] == [2, 2, 2]

    eventually(lambda: [update.values for update in updates], [{"shop.port": 2}])
    assert warnings(caplog) == []


def test_a_read_outlasts_an_election(member, registry, patient, caplog):
    registry.answers["watch"] = error(503, "no_leader")
    config = KengerClient([*member.urls, registry.url], TOKEN).config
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


def test_a_read_does_not_wait_for_members_that_refuse_connections(member, patient, caplog):
    member.kill_member(0)
    with watch(member) as view:
        assert view.get("shop.port") == 1
    assert len(warnings(caplog)) == 1


def test_the_waits_of_several_views_do_not_add_up(member, monkeypatch):
    with frozen(member), watch(member) as first, watch(member) as second:
        assert first.get("shop.port") == 1
        monkeypatch.setattr(_fallback, "READ_PATIENCE", 100 * LIMIT)
        monkeypatch.setattr(_fallback, "PATIENCE", 100 * LIMIT)
        assert second.get("shop.port") == 1


def test_a_read_that_was_refused_does_not_shorten_the_wait_of_a_later_view(member, monkeypatch):
    member.kill_member(0)
    monkeypatch.setattr(_fallback, "READ_PATIENCE", 0.5)
    with watch(member) as refused:
        assert refused.get("shop.port") == 1
    time.sleep(0.5)
    member.start()

    with ThreadPoolExecutor() as pool, frozen(member):
        later = member.enter_context(watch(member))
        pool.submit(later.get, "shop.port")
        eventually(lambda: later._replica.fallback._read_deadline)
        assert later._replica.fallback._read_deadline >= later._replica.fallback._started_at + 0.5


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


def test_reads_wait_only_once_and_then_warn(member, caplog, monkeypatch):
    monkeypatch.setattr(_fallback, "PATIENCE", 100 * LIMIT)
    with frozen(member), watch(member) as view:
        assert view.get("shop.port") == 1
        assert len(warnings(caplog)) == 1

        monkeypatch.setattr(_follower.Follower, "_wait_for_current", None)
        assert view.values == {"shop.port": 1}
        assert len(warnings(caplog)) == 1


def test_a_read_in_an_event_loop_does_not_wait_but_warns(member, patient, caplog):
    async def read():
        return view.get("shop.port")

    with frozen(member), watch(member) as view:
        assert asyncio.run(read()) == 1
    assert len(warnings(caplog)) == 1


def test_a_read_in_a_known_outage_does_not_wait_but_warns(member, patient, caplog):
    KengerClient(member.urls, TOKEN)._cache.note_outage()
    with frozen(member), watch(member) as view:
        assert view.get("shop.port") == 1
    assert len(warnings(caplog)) == 1


def test_a_read_without_a_saved_state_does_not_wait(member, patient):
    with frozen(member), watch(member, cache_dir="off") as view:
        assert view.get("shop.port", "default") == "default"


def test_a_rejected_token_ends_the_wait_without_the_saved_state(member, patient, cache_folder):
    token = member.token("shop", "admin")
    config = KengerClient(member.urls, token).config
    with config.watch("shop."):
        eventually(lambda: len(saved(cache_folder)), 2)
    member.ctl("token", "revoke", "shop")

    with closing(config.watch("shop.")) as view:
        assert view.get("shop.port", "default") == "default"


def test_a_callback_that_gets_the_saved_state_causes_the_warning(member, caplog, monkeypatch):
    monkeypatch.setattr(_fallback, "PATIENCE", 100 * LIMIT)
    updates = []
    with frozen(member), watch(member, updates.append):
        eventually(lambda: [update.values for update in updates], [{"shop.port": 1}])
        assert len(warnings(caplog)) == 1
