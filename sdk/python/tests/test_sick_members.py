"""The client leaves a member that half works, and waits for one that is slow."""

import contextlib
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests
from conftest import LIMIT, TOKEN, error, fake_registry, free_port, ok

from kengerkit import KengerClient, ServerError, http
from kengerkit._views import feed as _feed

#: The client's timeout. A scripted member resumes before it ends, so a client that waits gets the wrong response.
TIMEOUT = 2 * LIMIT
HEAD = b"HTTP/1.1 200 OK\r\nConnection: close\r\n"
PAGE = (HEAD + b'\r\n{"data": ', b'{"from": "script"}}')
FEED = HEAD + b"Content-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n"
EVENT = b'event: snapshot\ndata: {"cluster_id": "ours", "revision": 1}\n\n'
SNAPSHOT = b"%x\r\n%s\r\n" % (len(EVENT), EVENT)
SLOW = 0.5


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(http, "PATIENCE_MIN", SLOW / 5, raising=False)


@contextlib.contextmanager
def scripted(*script):
    """A member that responds to every request with these bytes and pauses. Yields its URL and the requests."""
    seen = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(self)
            with contextlib.suppress(OSError):
                for part in script:
                    (self.wfile.write if isinstance(part, bytes) else time.sleep)(part)

        def do_POST(self):
            self.do_GET()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", seen
        server.shutdown()


@pytest.mark.parametrize("script", [(LIMIT, *PAGE), (PAGE[0], LIMIT, PAGE[1])], ids=["head", "body"])
def test_a_read_leaves_members_that_stall(registry, script):
    registry.answers["list"] = ok({"from": "registry"})
    with scripted(*script) as (first, _), scripted(*script) as (second, _):
        client = KengerClient([first, second, registry.url], TOKEN, TIMEOUT)
        assert client.config.list() == {"from": "registry"}
        assert client.base_url == registry.url


def test_a_slow_member_gets_its_time_if_no_other_is_better(registry):
    registry.answers["list"] = error(503, "no_leader")
    with scripted(SLOW, *PAGE) as (slow, _):
        client = KengerClient([slow, registry.url, f"127.0.0.1:{free_port()}"], TOKEN, TIMEOUT)
        assert client.config.list() == {"from": "script"}
        assert client._http._patience >= 2 * SLOW


def test_a_write_is_not_sent_to_a_member_that_hangs(registry):
    registry.answers["add"] = ok({"id": 1})
    with scripted(LIMIT) as (frozen, seen):
        assert KengerClient([frozen, registry.url], TOKEN, TIMEOUT).config.set("key", "value") == {"id": 1}
    assert "POST" not in [request.command for request in seen]


def test_an_unknown_write_is_not_repeated_and_the_next_avoids_its_member(registry):
    registry.answers["add"] = ok({"id": 1})
    with fake_registry() as unsure:
        unsure.answers["add"] = error(504, "outcome_unknown")
        config = KengerClient([unsure.url, registry.url], TOKEN).config
        with pytest.raises(ServerError):
            config.set("key", "value")
        assert registry.requests == []
        assert config.set("key", "value") == {"id": 1}


def test_a_stream_ends_when_its_comments_stop_and_a_series_of_those_gets_more_time():
    with scripted(FEED + b"X-Kenger-Keepalive-Ms: 20\r\n\r\n", 10, SNAPSHOT) as (url, seen):
        feed = _feed.Feed(http.HttpClient(url, TOKEN), "/", {})
        for _ in range(3):
            with pytest.raises(requests.ConnectionError):
                feed.read(lambda *_: False)
    assert [request.headers["X-Kenger-Keepalive-Ms"] for request in seen] == ["1000", "1000", "2000"]


def test_the_stream_of_an_earlier_release_may_pause():
    with scripted(FEED + b"\r\n", 3, SNAPSHOT) as (url, _):
        _feed.Feed(http.HttpClient([url, f"127.0.0.1:{free_port()}"], TOKEN), "/", {}).read(lambda *_: False)


@pytest.mark.parametrize("pin", [None, "ab" * 32])
def test_an_interrupted_handshake_is_described_without_openssl(pin):
    def interrupt():
        with server.accept()[0] as connection:
            connection.recv(1 << 16)

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=interrupt, daemon=True).start()
        with pytest.raises(requests.ConnectionError, match=r"the connection (was closed|broke)") as raised:
            KengerClient(f"https://127.0.0.1:{server.getsockname()[1]}", TOKEN, pin=pin).config.list()
    assert "ssl" not in str(raised.value).lower()


@pytest.mark.parametrize("status", [200, 404, 501])
def test_another_program_at_a_members_address_fails_no_call(registry, status):
    registry.answers["list"] = ok({"from": "registry"})
    registry.answers["add"] = ok({"id": 1})
    with scripted(b"HTTP/1.1 %d X\r\nConnection: close\r\n\r\n<html>" % status) as (foreign, seen):
        assert KengerClient([foreign, registry.url], TOKEN, TIMEOUT).config.list() == {"from": "registry"}
        assert KengerClient([foreign, registry.url], TOKEN, TIMEOUT).config.set("key", "value") == {"id": 1}
    assert "POST" not in [request.command for request in seen]


def test_a_new_view_asks_all_members_if_the_first_is_late(monkeypatch):
    monkeypatch.setattr(http, "PATIENCE_MIN", TIMEOUT)
    monkeypatch.setattr(_feed, "IDLE_TIMEOUT", TIMEOUT)
    with (
        scripted(TIMEOUT) as (first, _),
        scripted(TIMEOUT) as (second, _),
        scripted(FEED + b"\r\n", SNAPSHOT, TIMEOUT) as (third, _),
    ):
        client = KengerClient([first, second, f"127.0.0.1:{free_port()}", third], TOKEN, LIMIT / 2)
        with contextlib.closing(client.config.watch()) as view:
            view.wait(allow_stale=False)
            assert client.base_url == third


def test_a_new_view_asks_only_the_first_member_if_that_responds(registry, monkeypatch):
    monkeypatch.setattr(http, "PATIENCE_MIN", TIMEOUT)
    monkeypatch.setattr("kengerkit._transport.race.HEAD_START", LIMIT)
    with (
        scripted(FEED + b"\r\n", SNAPSHOT, TIMEOUT) as (first, _),
        KengerClient([first, registry.url], TOKEN).config.watch(),
    ):
        assert registry.authorizations == []


@pytest.mark.parametrize("failure", [error(503, "no_leader"), error(404, "not_found"), error(401, "unauthenticated")])
def test_a_new_view_waits_for_a_slow_member_if_the_others_fail(registry, monkeypatch, failure):
    monkeypatch.setattr(http, "PATIENCE_MIN", TIMEOUT)
    registry.answers["watch"] = failure
    with (
        scripted(SLOW, FEED + b"\r\n", SNAPSHOT, TIMEOUT) as (first, seen),
        KengerClient([first, registry.url, f"127.0.0.1:{free_port()}"], TOKEN).config.watch() as view,
    ):
        assert view.error is None
        assert sum("stale" not in request.path for request in seen) == 1


def test_a_new_view_does_not_ask_a_plaintext_member_while_tls_may_still_fail(registry, monkeypatch):
    monkeypatch.setattr(http, "PATIENCE_MIN", TIMEOUT)
    monkeypatch.setattr(http, "CONNECT_TIMEOUT", TIMEOUT)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        view = KengerClient([f"https://127.0.0.1:{silent.getsockname()[1]}", registry.url], TOKEN).config.watch()
        with contextlib.closing(view), pytest.raises(TimeoutError):
            view.wait(2 * SLOW)
        assert registry.authorizations == []


def test_a_view_connects_in_a_process_that_can_start_no_further_thread(registry, monkeypatch):
    start = threading.Thread.start

    def start_unless_it_connects(thread):
        if thread.name == "kengerkit-connect":
            raise RuntimeError("can't create new thread at interpreter shutdown")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_unless_it_connects)
    with (
        scripted(FEED + b"\r\n", SNAPSHOT, TIMEOUT) as (first, _),
        KengerClient([first, registry.url], TOKEN).config.watch() as view,
    ):
        assert view.error is None
