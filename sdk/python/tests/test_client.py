"""Proxies, host names, tokens and durations."""

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import TOKEN, FakeRegistry, fake_registry, free_port, ok

from kengerkit import AuthenticationError, KengerClient, ServiceRegistry


def service(client: KengerClient) -> ServiceRegistry:
    return ServiceRegistry(client, "web", 1, "127.0.0.1")


def resolve(monkeypatch: pytest.MonkeyPatch, *addresses: str) -> None:
    """Gives the name `registry.test` these addresses."""
    lookup = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **options: Any) -> list[Any]:
        hosts = addresses if host == "registry.test" else [host]
        return [found for host in hosts for found in lookup(host, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


@pytest.fixture(params=["http_proxy", "ALL_PROXY"])
def proxy(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeRegistry]:
    for name in ("no_proxy", "http_proxy", "all_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    with fake_registry() as proxy:
        monkeypatch.setenv(request.param, proxy.url)
        yield proxy


def test_loopback_bypasses_the_proxy(
    registry: FakeRegistry, proxy: FakeRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve(monkeypatch, "127.0.0.1")
    for host in ("127.0.0.1", "127.1", "LOCALHOST", "registry.test"):
        assert service(KengerClient(f"http://{host}:{registry.port}", TOKEN)).register()
    for host in ("[::1]", "[::ffff:127.0.0.1]", "127.0.0.2"):
        assert not service(KengerClient(f"http://{host}:1", TOKEN)).register()
    assert proxy.requests == []


def test_other_hosts_use_the_proxy(proxy: FakeRegistry, monkeypatch: pytest.MonkeyPatch) -> None:
    resolve(monkeypatch)
    assert service(KengerClient("http://registry.test:5000", TOKEN)).register()
    assert proxy.paths() == ["register"]


def test_a_silent_first_address_does_not_use_up_the_timeout(
    registry: FakeRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve(monkeypatch, "127.0.0.2", "127.0.0.1")
    connect = socket.socket.connect
    timeouts = []

    def record(self: socket.socket, address: Any) -> None:
        timeouts.append(self.gettimeout())
        connect(self, address)

    # With a full accept queue, Linux drops further SYNs.
    silent = ("127.0.0.2", registry.port)
    with socket.create_server(silent, backlog=0), socket.create_connection(silent):
        monkeypatch.setattr(socket.socket, "connect", record)
        KengerClient(f"http://registry.test:{registry.port}", TOKEN, timeout=30)._http.get("/api/upstream/node/list")
    assert timeouts == [2, 2]


@pytest.mark.parametrize("token", [f"{TOKEN}\n", f"\ufeff{TOKEN}\r\n", f" {TOKEN}\t"])
def test_tokens_are_trimmed(
    registry: FakeRegistry, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, token: str
) -> None:
    assert service(KengerClient(registry.url, token)).register()

    monkeypatch.setenv("KENGER_ENDPOINTS", f"127.0.0.1:1, 127.0.0.1:{registry.port}")
    monkeypatch.setenv("KENGER_TOKEN", token)
    assert service(KengerClient.from_env()).register()

    monkeypatch.delenv("KENGER_TOKEN")
    monkeypatch.setenv("KENGER_TOKEN_FILE", str(tmp_path / "token"))
    for encoding in ("utf-8", "utf-16"):
        (tmp_path / "token").write_text(token, encoding)
        assert service(KengerClient.from_env()).register()


def test_a_token_variable_that_hides_a_token_file_is_reported(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("KENGER_TOKEN", TOKEN)
    monkeypatch.setenv("KENGER_TOKEN_FILE", "/nonexistent")
    KengerClient.from_env()
    assert "KENGER_TOKEN_FILE is ignored" in caplog.text


@pytest.mark.parametrize("content", [None, b"\n", b"hidden\nhidden", b"hidden\xff"], ids=range(4))
def test_a_bad_token_file_is_rejected(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, content: Any) -> None:
    monkeypatch.delenv("KENGER_TOKEN", raising=False)
    monkeypatch.setenv("KENGER_TOKEN_FILE", str(tmp_path / "file"))
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    with pytest.raises(ValueError, match=r"KENGER_TOKEN_FILE|single line") as raised:
        KengerClient.from_env()
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize("setting", ["heartbeat_interval", "drain_timeout"])
def test_durations_are_seconds_or_have_a_unit(monkeypatch: pytest.MonkeyPatch, setting: str) -> None:
    client = KengerClient("127.0.0.1:1", TOKEN)
    variable = f"KENGER_REGISTRY_{setting.upper()}"
    for text, seconds in {"60": 60, "\ufeff60s\n": 60, "0.5": 0.5, "500MS": 0.5, "1m 30s": 90, "1.5 min": 90}.items():
        monkeypatch.setenv(variable, text)
        assert getattr(service(client), setting) == seconds
    for text in ("5M", "-1", "-1s", "nan", "inf", "1m30", "soon", "5x"):
        monkeypatch.setenv(variable, text)
        with pytest.raises(ValueError, match=variable):
            service(client)


@pytest.mark.parametrize(
    ("text", "metadata"),
    [
        ("tags=a,b, team=c,", {"tags": "a,b", "team": "c"}),
        ("dn=a\\,ou=b", {"dn": "a,ou=b"}),
        ("version=v2\uff0cteam=a", {"version": "v2", "team": "a"}),
        ("version=v2,canary", {"version": "v2", "canary": ""}),
    ],
)
def test_a_comma_separates_metadata_before_a_key(
    monkeypatch: pytest.MonkeyPatch, text: str, metadata: dict[str, str]
) -> None:
    monkeypatch.setenv("KENGER_REGISTRY_METADATA", text)
    assert service(KengerClient("127.0.0.1:1", TOKEN)).metadata == metadata


@pytest.mark.parametrize("text", ["version=v2;team=a", "version=v2 team=a", "version=v2&team=a"])
def test_a_version_does_not_absorb_another_pair(monkeypatch, text):
    monkeypatch.setenv("KENGER_REGISTRY_METADATA", text)
    with pytest.raises(ValueError, match="is not a single version"):
        service(KengerClient("http://127.0.0.1:1", "token"))


def test_failover_gets_past_a_repeated_member(registry: FakeRegistry) -> None:
    down = f"127.0.0.1:{free_port()}"
    assert service(KengerClient([down, f"http://{down}", registry.url], TOKEN)).register()


@pytest.mark.parametrize("entry", ["default", "machine 127.0.0.1"])
def test_no_password_from_netrc_is_sent(registry, monkeypatch, tmp_path, entry):
    (tmp_path / ".netrc").write_text(f"{entry} login anna password hunter2\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("NETRC", raising=False)
    registry.answers.update(list=(307, "/api/config/search"), search=ok({"total": 0}), add=ok({}))

    config = KengerClient([registry.url, "127.0.0.1:1"], TOKEN).config
    config.set("key", "value")
    config.list()
    # The first request is a probe.
    assert [header for _, header in registry.authorizations] == [None] + [f"Bearer {TOKEN}"] * 3

    with fake_registry() as elsewhere:
        registry.answers["list"] = 307, elsewhere.url
        with pytest.raises(AuthenticationError):
            config.list()
        assert elsewhere.authorizations == [("http", None)]


def test_a_password_in_the_address_is_sent(registry):
    with pytest.raises(AuthenticationError):
        KengerClient(f"http://a:b@127.0.0.1:{registry.port}").config.list()
    assert registry.authorizations == [("http", "Basic YTpi")]
