"""Pins and CA files: no token reaches an unverified server. `test_cluster.py` has the tests with real members."""

from __future__ import annotations

import contextlib
import hashlib
import os
import pickle
import select
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import requests
from conftest import LIMIT, TOKEN, FakeRegistry, fake_registry, ok

from kengerkit import AuthenticationError, KengerClient, ServiceRegistry, TrustError

pytestmark = pytest.mark.filterwarnings("error::urllib3.exceptions.InsecureRequestWarning")


@dataclass
class Authority:
    file: Path

    @property
    def pin(self) -> str:
        return hashlib.sha256(ssl.PEM_cert_to_DER_cert(self.file.read_text())).hexdigest()

    @property
    def token(self) -> str:
        return f"kenger1.{self.pin}.{TOKEN}"

    def server(self, poses_as: Authority | None = None) -> ssl.SSLContext:
        """Issues a certificate with the server name of `poses_as`, whose CA it also puts into the chain."""
        claimed = poses_as or self
        leaf = self.file.with_name("leaf.pem")
        names = f"subjectAltName=DNS:{claimed.pin[:16]}.kenger.internal,IP:127.0.0.1"
        issuer = ["-CA", self.file, "-CAkey", self.file.with_suffix(".key")]
        issue(leaf, [names, "authorityKeyIdentifier=keyid"], *issuer)
        leaf.write_text(leaf.read_text() + claimed.file.read_text())

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(leaf, leaf.with_suffix(".key"))
        return context


def issue(file: Path, extensions: list[str], *arguments: str | Path) -> None:
    command: list[str | Path] = ["openssl", "req", "-x509", "-config", os.devnull, "-subj", f"/CN={file.stem}"]
    command += ["-newkey", "ed25519", "-nodes", "-keyout", file.with_suffix(".key"), "-out", file, *arguments]
    for extension in ["subjectKeyIdentifier=hash", *extensions]:
        command += ["-addext", extension]
    subprocess.run(command, check=True)


def authority(file: Path) -> Authority:
    issue(file, ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign"])
    return Authority(file)


@pytest.fixture
def ours(tmp_path: Path) -> Authority:
    return authority(tmp_path / "ours.pem")


@pytest.fixture
def other(tmp_path: Path) -> Authority:
    return authority(tmp_path / "other.pem")


@pytest.fixture
def member(ours: Authority) -> Iterator[FakeRegistry]:
    with fake_registry() as member:
        certify(member, ours)
        yield member


def certify(member: FakeRegistry, ca: Authority) -> None:
    member.tls = ca.server()
    member.answers.update(ca=(200, ca.file.read_bytes()), add=ok({}))


def write(client: KengerClient) -> None:
    """Sends a request that must not be retried once it may have arrived."""
    client.config.set("key", "value")


def tokens(member: FakeRegistry) -> list[tuple[str, str]]:
    return [(scheme, header.removeprefix("Bearer ")) for scheme, header in member.authorizations if header]


def test_a_pinned_token_sends_its_secret_over_tls(member: FakeRegistry, ours: Authority) -> None:
    # The certificate does not have this host name.
    client = KengerClient(f"localhost:{member.port}", ours.token)
    write(client)
    write(client)
    assert member.paths() == ["ca", "add", "add"]
    assert tokens(member) == [("https", TOKEN)] * 2


@pytest.mark.parametrize("prefix", ["/registry", "/api/registry/"])
def test_the_pinned_ca_is_downloaded_under_the_path_prefix(member: FakeRegistry, ours: Authority, prefix: str) -> None:
    member.prefix = prefix.rstrip("/")
    write(KengerClient(f"127.0.0.1:{member.port}{prefix}", ours.token))
    assert member.paths() == ["ca", "add"]


@pytest.mark.parametrize("setting", ["pin", "pin_file", "ca_file"])
def test_a_setting_replaces_the_pin_of_the_token(
    member: FakeRegistry, ours: Authority, other: Authority, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    def value(ca: Authority) -> Any:
        ca.file.with_suffix(".pin").write_text(ca.pin)
        return {"pin": ca.pin, "pin_file": ca.file.with_suffix(".pin"), "ca_file": ca.file}[setting]

    write(KengerClient(member.url, other.token, **{setting: value(ours)}))
    monkeypatch.setenv(f"KENGER_{setting.upper()}", str(value(ours)))
    write(KengerClient(member.url, TOKEN))
    with pytest.raises(TrustError, match="CA file" if setting == "ca_file" else f"no CA with the pin {other.pin}"):
        write(KengerClient(member.url, ours.token, **{setting: value(other)}))
    assert tokens(member) == [("https", TOKEN)] * 2


def test_no_other_root_is_trusted(
    member: FakeRegistry, ours: Authority, other: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`requests` adds its public roots to a pinned context unless `cert_verify` is overridden."""
    member.tls = other.server(poses_as=ours)
    member.answers["ca"] = 200, other.file.read_bytes() + ours.file.read_bytes()
    monkeypatch.setattr(requests.adapters, "DEFAULT_CA_BUNDLE_PATH", str(other.file))

    for variable in ("SSL_CERT_FILE", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.setenv(variable, str(other.file))
        for client in (KengerClient(member.url, ours.token), KengerClient(member.url, TOKEN, ca_file=ours.file)):
            with pytest.raises(TrustError, match="is not valid for"):
                write(client)
    assert tokens(member) == []

    write(KengerClient(f"https://127.0.0.1:{member.port}", TOKEN))
    assert tokens(member) == [("https", TOKEN)], "an unpinned client does trust these roots"


def test_the_server_name_is_verified(member: FakeRegistry, ours: Authority, other: Authority) -> None:
    member.tls = ours.server(poses_as=other)
    url = f"localhost:{member.port}"
    for client in (KengerClient(url, ours.token), KengerClient(url, TOKEN, ca_file=ours.file)):
        with pytest.raises(TrustError, match="mismatch"):
            write(client)


def test_a_plaintext_member_gets_no_request(registry: FakeRegistry, member: FakeRegistry, ours: Authority) -> None:
    service = ServiceRegistry(KengerClient([registry.url, "127.0.0.1:1"], ours.token), "web", 1, "127.0.0.1")
    with pytest.raises(RuntimeError, match="does not support TLS"):
        service.start()

    write(KengerClient([registry.url, "127.0.0.1:1", member.url], ours.token))
    assert registry.authorizations == []


def test_a_member_without_a_certificate_is_only_unavailable(member: FakeRegistry, ours: Authority) -> None:
    member.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with pytest.raises(requests.ConnectionError, match="handshake") as raised:
        write(KengerClient(member.url, ours.token))
    assert not isinstance(raised.value, TrustError)


@dataclass
class Stalling:
    """Stands in for the TLS context of a member that is too busy for its next `count` handshakes."""

    context: ssl.SSLContext
    count: int

    def wrap_socket(self, connection: socket.socket, server_side: bool) -> ssl.SSLSocket:
        self.count -= 1
        while self.count >= 0 and connection.recv(1 << 16):
            pass
        return self.context.wrap_socket(connection, server_side)


def stall(member: FakeRegistry, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kengerkit.http.CONNECT_TIMEOUT", 0.3)
    monkeypatch.setattr(member, "tls", Stalling(member.tls, count))


@pytest.mark.parametrize("trust", ["pin", "ca_file", "system"])
def test_a_late_handshake_is_repeated_and_the_write_is_sent_once(
    member: FakeRegistry, ours: Authority, monkeypatch: pytest.MonkeyPatch, trust: str
) -> None:
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ours.file))
    settings = {"pin": {"pin": ours.pin}, "ca_file": {"ca_file": ours.file}, "system": {}}[trust]
    stall(member, 2, monkeypatch)
    write(KengerClient(f"https://127.0.0.1:{member.port}", TOKEN, **settings))
    assert member.count("add") == 1


def test_handshakes_have_the_whole_timeout(
    member: FakeRegistry, ours: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    stall(member, 10, monkeypatch)
    client = KengerClient(member.url, ours.token, timeout=0.55)
    started_at = time.monotonic()
    with pytest.raises(requests.ConnectionError):
        write(client)
    assert time.monotonic() - started_at >= 0.55
    assert member.paths() == []


def test_a_redirect_does_not_downgrade(
    registry: FakeRegistry, member: FakeRegistry, ours: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ours.file))
    member.answers["add"] = 307, registry.url.upper()
    for client in (KengerClient(member.url, ours.token), KengerClient(f"https://127.0.0.1:{member.port}", TOKEN)):
        with pytest.raises(requests.exceptions.SSLError):
            write(client)
    assert member.count("add") == 2
    assert registry.authorizations == []


def test_a_certificate_failure_does_not_fail_over_to_plaintext(
    registry: FakeRegistry, member: FakeRegistry, ours: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = KengerClient([f"https://127.0.0.1:{member.port}", registry.url], TOKEN)
    for repeatable in (True, False, False, True):
        with pytest.raises(requests.exceptions.SSLError):
            client._http.post("/api/config/add", {}, repeatable=repeatable)
    assert registry.authorizations == []

    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ours.file))
    member.answers["add"] = 503, b""
    registry.answers["add"] = ok({})
    write(client)
    assert tokens(registry) == [("http", TOKEN)], "a verified member may be left for a plaintext one"


@pytest.mark.parametrize(("prefix", "scheme"), [("", "https"), ("http://", "http")])
def test_only_an_explicit_address_beside_https_is_plaintext(
    member: FakeRegistry, ours: Authority, monkeypatch: pytest.MonkeyPatch, prefix: str, scheme: str
) -> None:
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ours.file))
    write(KengerClient(f"HTTPS://127.0.0.1:1, {prefix}127.0.0.1:{member.port}", TOKEN))
    assert tokens(member) == [(scheme, TOKEN)]


def test_a_token_of_release_0_3_may_have_the_prefix(member: FakeRegistry) -> None:
    with pytest.raises(AuthenticationError):
        write(KengerClient(member.url, "kenger1.prod.abc"))
    assert tokens(member) == [("http", "kenger1.prod.abc")]


def test_two_pins_survive_a_rotation(member: FakeRegistry, ours: Authority, other: Authority) -> None:
    client = KengerClient(member.url, TOKEN, pin=[other.pin, ours.pin])
    write(client)
    certify(member, other)
    client._http.session.close()
    write(client)
    assert member.paths() == ["ca", "add", "ca", "add"]


def test_a_token_file_is_reread_but_never_unpins(member: FakeRegistry, ours: Authority, tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text("old")
    client = KengerClient(member.url, token_file=file)
    with pytest.raises(AuthenticationError):
        write(client)

    for text in (ours.token, "", ours.token[:30], TOKEN):
        file.write_text(text)
        write(client)
    file.unlink()
    write(pickle.loads(pickle.dumps(client)))
    assert tokens(member) == [("http", "old")] + [("https", TOKEN)] * 5


@pytest.mark.parametrize("setting", ["pin_file", "ca_file"])
def test_trust_files_are_reread(
    member: FakeRegistry, ours: Authority, other: Authority, caplog: pytest.LogCaptureFixture, setting: str
) -> None:
    file = ours.file.with_name("trust")

    def save(ca: Authority, encoding: str) -> None:
        text = bytes.fromhex(ca.pin).hex(":").upper() if setting == "pin_file" else f"# 根\n{ca.file.read_text()}"
        file.write_text(f"{text}\n".replace("\n", "\r\n"), encoding)

    save(ours, "utf-16")
    client = KengerClient(member.url, TOKEN, **{setting: file})
    file.write_text("")
    write(client)
    write(client)
    assert caplog.text.count("the file is empty") == 1

    save(other, "utf-8-sig")
    with pytest.raises(TrustError):
        write(client)
    assert tokens(member) == [("https", TOKEN)] * 2


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"token": "kenger1.abc.kgt_hidden"}, "the token's pin must have 64"),
        ({"token": f"kenger1.{'a' * 64}hidden"}, "the secret is missing"),
        ({"pin": "hidden"}, "a pin must have 64"),
        ({"pin": ""}, "found 0"),
        ({"pin": ["a" * 64] * 9}, "found 9"),
        ({"pin_file": os.devnull}, "KENGER_PIN_FILE.*empty"),
        ({"pin_file": "missing"}, "KENGER_PIN_FILE.*No such file"),
        ({"ca_file": "/dev/zero"}, "KENGER_CA_FILE.*larger"),
        ({"ca_file": __file__}, "KENGER_CA_FILE.*expected PEM"),
    ],
)
def test_invalid_settings_are_rejected(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message) as raised:
        KengerClient("127.0.0.1:1", **settings)
    assert "hidden" not in str(raised.value)


def test_a_pin_applies_through_a_proxy(
    member: FakeRegistry, ours: Authority, other: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Tunnel(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            self.send_response(200)
            self.end_headers()
            with socket.create_connection(("127.0.0.1", member.port)) as upstream, contextlib.suppress(OSError):
                peers = {upstream: self.connection, self.connection: upstream}
                while (ready := select.select(peers, [], [], LIMIT)[0]) and (data := ready[0].recv(4096)):
                    peers[ready[0]].sendall(data)

    with ThreadingHTTPServer(("127.0.0.1", 0), Tunnel) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        monkeypatch.setattr("kengerkit._transport.session._is_loopback", lambda _: False)
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.delenv("NO_PROXY", raising=False)
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{proxy.server_port}")

        write(KengerClient("127.0.0.1:1", ours.token))
        member.tls = other.server(poses_as=ours)
        with pytest.raises(TrustError):
            write(KengerClient("127.0.0.1:1", ours.token))
        proxy.shutdown()
    assert tokens(member) == [("https", TOKEN)]
