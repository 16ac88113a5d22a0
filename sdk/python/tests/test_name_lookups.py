"""Views of a registry with a host name, while the name server is slow."""

import contextlib
import signal
import socket
import time

import pytest
from conftest import LIMIT, TOKEN
from launcher import API_PORT, Cluster, eventually
from outages import failing, saved, store

from kengerkit import KengerClient
from kengerkit._views import waits

#: Seconds after which glibc asks the next name server.
LOOKUP_TIMEOUT = 5
MEMBER = f"member.test:{API_PORT}"
OFF = "off.test:1"


@pytest.fixture
def member(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        yield cluster


@pytest.fixture
def delay(member, monkeypatch):
    """Resolves the names of this file, and returns a list with the seconds that each lookup takes."""
    seconds = [0]
    getaddrinfo = socket.getaddrinfo

    def resolve(host, *arguments, **options):
        if str(host).endswith(".test"):
            time.sleep(seconds[0])
            host = member.hosts[0]
        return getaddrinfo(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    return seconds


def save_and_rotate(member, members, token=TOKEN):
    with KengerClient(members, token).config.watch("shop."):
        eventually(lambda: saved(member.directory))
    store(member, 2)


def test_the_promised_waits_leave_time_for_two_slow_lookups():
    assert 2 * LOOKUP_TIMEOUT < waits.PATIENCE + waits.LOOKUP_ALLOWANCE < waits.READ_MAX < waits.BUDGET < 12


@pytest.mark.parametrize("use", ["wait", "read", "callback"])
@pytest.mark.parametrize(("members", "is_pinned"), [([MEMBER], False), ([OFF, MEMBER], True)])
def test_a_slow_lookup_is_no_outage(member, delay, cache_folder, caplog, members, is_pinned, use):
    token = member.token("shop", "admin") if is_pinned else TOKEN
    save_and_rotate(member, members, token)
    # A pin needs two lookups. The margin is for a busy machine.
    delay[0] = LOOKUP_TIMEOUT - (0.5 if is_pinned else 0)
    updates = []

    # That timeout limits each step of a request, but no lookup.
    view = KengerClient(members, token, timeout=3).config.watch("shop.", updates.append if use == "callback" else None)
    with contextlib.closing(view):
        if use == "callback":
            assert eventually(lambda: updates)[0].values == {"shop.port": 2}
        else:
            assert (view.wait() if use == "wait" else view).get("shop.port") == 2
    assert " uses " not in caplog.text
    assert not list(cache_folder.glob("*.outage"))


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGSTOP])
def test_with_quick_lookups_an_outage_does_not_get_their_time(member, delay, monkeypatch, signum):
    monkeypatch.setattr("kengerkit._views.fallback.LOOKUP_ALLOWANCE", 10 * LIMIT, raising=False)
    save_and_rotate(member, [OFF, MEMBER])
    with failing(member, [0], signum), KengerClient([OFF, MEMBER], TOKEN, 10 * LIMIT).config.watch("shop.") as view:
        assert view.get("shop.port") == 1


def test_lookups_that_never_end_are_an_outage(member, delay, cache_folder):
    save_and_rotate(member, [MEMBER])
    delay[0] = 10 * LIMIT
    client = KengerClient(MEMBER, TOKEN, 10 * LIMIT)
    with client.config.watch("shop.") as view:
        assert view.get("shop.port") == 1
        assert list(cache_folder.glob("*.outage"))
