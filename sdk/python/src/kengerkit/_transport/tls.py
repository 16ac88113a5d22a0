"""TLS connections that trust only a pinned CA or a CA file.

Python cannot inspect a certificate chain during the handshake. So a pinned client downloads the cluster's CAs without
verification or credentials, and reconnects with the certificate that matches its pin as the only root.
"""

import _ssl
import hashlib
import socket
import ssl
from collections.abc import Iterator
from typing import Any, Optional
from urllib.parse import urlsplit

import requests
from requests.adapters import BaseAdapter, HTTPAdapter
from urllib3.exceptions import HTTPError

from ..exceptions import TrustError
from .credentials import Trust, certificates
from .failures import describe

CA_PATH = "/api/tls/ca"
HEALTH_PATH = "/healthz"
#: Maximum number of bytes that are read from an unverified server.
CA_BYTES_MAX = 64 << 10
#: How OpenSSL before and since 3.2 reports a plaintext response to its handshake.
PLAINTEXT_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")


class NotSentError(requests.ConnectionError):
    """No TLS connection was established, for a reason that may pass. The request was not sent."""


class TlsAdapter(BaseAdapter):
    """Sends requests to https URLs, and remembers which of the trusted CAs each member uses."""

    def __init__(self, trust: Trust) -> None:
        super().__init__()
        self.trust = trust
        self._verified: dict[str, _Pool] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy, as in a forked process, shares no connection."""
        return TlsAdapter, (self.trust,)

    def send(self, request: requests.PreparedRequest, *_: Any, **options: Any) -> requests.Response:
        member = _member(request)
        # The path under which a proxy serves the registry.
        path = urlsplit(request.url or "").path
        prefix = path.removesuffix(HEALTH_PATH) if path.endswith(HEALTH_PATH) else path.rpartition("/api/")[0]
        rejection = None
        for pool in self._candidates(member, prefix, options):
            try:
                response = pool.send(request, **options)
            except TrustError as error:
                rejection = error
            except requests.exceptions.SSLError:
                self._verified.pop(member, None)
                raise
            else:
                self._verified[member] = pool
                return response

        raise rejection or TrustError(
            f"{member} has no CA with the pin {' or '.join(self.trust.pins)}; "
            "check the address, and compare the pin with `kenger pin` on a member"
        )

    def close(self) -> None:
        for pool in list(self._verified.values()):
            pool.close()

    def _candidates(self, member: str, prefix: str, options: dict[str, Any]) -> Iterator["_Pool"]:
        if verified := self._verified.get(member):
            yield verified

        if self.trust.roots:
            # The file may hold an intermediate CA. Python 3.9 lacks this flag.
            context = _context(self.trust.roots, getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0))
            yield _Pool(context, urlsplit(f"//{member}").hostname, "the CA file")

        if self.trust.pins:
            offered = _download_cas(member + prefix, _server_name(self.trust.pins[0]), options)
            for pin in self.trust.pins:
                if pin in offered:
                    context = _context(offered[pin], ssl.VERIFY_X509_STRICT)
                    yield _Pool(context, _server_name(pin), f"the pin {pin}")


class _Pool(HTTPAdapter):
    """Connections with one TLS context. `server_name` is sent and verified; `source` names the roots in errors."""

    def __init__(self, context: ssl.SSLContext, server_name: Optional[str], source: str) -> None:
        super().__init__()
        self._context = _SealedContext(context, server_name)
        self._source = source

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        """The one hook that every supported `requests` calls before it connects, with or without a proxy."""
        conn.conn_kw["ssl_context"] = self._context
        # The context verifies the name.
        conn.assert_hostname = False

    def send(self, request: requests.PreparedRequest, *_: Any, **options: Any) -> requests.Response:
        try:
            return super().send(request, **options)
        except _HandshakeError as error:
            raise self._explain(_member(request), error.args[0]) from None

    def _explain(self, member: str, cause: OSError) -> requests.ConnectionError:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return TrustError(f"the certificate of {member} is not valid for {self._source}: {cause.verify_message}")
        if getattr(cause, "reason", None) in PLAINTEXT_REASONS:
            return TrustError(f"{member} does not support TLS; a pin or CA file needs members of release 0.4 or later")
        return NotSentError(f"the TLS handshake with {member} failed: {describe(cause)}")


class _HandshakeError(Exception):
    """Carries an OSError past urllib3, which would make it look like a failure after the request was sent."""


class _SealedContext:
    """Stands in for an SSLContext, so that `requests` and urllib3 can neither add roots nor disable verification."""

    verify_mode = ssl.CERT_REQUIRED
    check_hostname = True

    # For urllib3-future, which niquests installs in place of urllib3. It would verify HTTP/3 by the public roots, and
    # tries that only if the context allows TLS 1.3.
    options = (ssl.OP_NO_TLSv1_3,)

    def __init__(self, context: ssl.SSLContext, server_name: Optional[str]) -> None:
        self._context = context
        self._server_name = server_name

    def load_verify_locations(self, *_: object) -> None:
        """Ignores the public roots and REQUESTS_CA_BUNDLE."""

    def set_alpn_protocols(self, _: object) -> None:
        """HTTP/1.1 needs no negotiation."""

    def set_ciphers(self, _: object) -> None:
        """Ignores the preference of urllib3-future."""

    def set_ech_configs(self, _: object) -> "_SealedContext":
        """With rtls or utls installed, urllib3-future replaces each context that lacks this method."""
        return self

    def wrap_socket(self, sock: socket.socket, **_: object) -> ssl.SSLSocket:
        try:
            connection = self._context.wrap_socket(sock, server_hostname=self._server_name)
        except OSError as error:
            raise _HandshakeError(error) from None
        # urllib3-future reads `verify_mode` there, and would warn of each download of the CA.
        connection._context = self  # type: ignore[attr-defined]
        return connection

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **_: object) -> ssl.SSLObject:
        """Used inside the TLS connection to an https proxy."""
        return self._context.wrap_bio(incoming, outgoing, server_hostname=self._server_name)


def _download_cas(member: str, server_name: str, options: dict[str, Any]) -> dict[str, bytes]:
    """Returns the certificates that an unverified server offers, by their pins."""
    unverified = _plain_context(check_hostname=False, verify_mode=ssl.CERT_NONE)
    pool = _Pool(unverified, server_name, "any CA")

    # Without a session, there are no credentials, cookies or redirects.
    request = requests.Request("GET", f"https://{member}{CA_PATH}").prepare()
    try:
        with pool.send(request, **options) as response:
            if response.status_code == 429 or response.status_code >= 500:
                response.raise_for_status()
            offered = certificates(response.raw.read(CA_BYTES_MAX).decode("latin-1"))
    except (TrustError, NotSentError):
        raise
    except (requests.RequestException, HTTPError, ValueError) as error:
        raise NotSentError(f"cannot download the CA of {member}: {describe(error)}") from error
    finally:
        pool.close()
    return {hashlib.sha256(der).hexdigest(): der for der in offered}


def _context(roots: bytes, verify_flags: int) -> ssl.SSLContext:
    verify_flags |= ssl.VERIFY_X509_TRUSTED_FIRST
    context = _plain_context(minimum_version=ssl.TLSVersion.TLSv1_2, verify_flags=verify_flags)
    context.load_verify_locations(cadata=roots)
    return context


def _plain_context(**settings: object) -> ssl.SSLContext:
    """Returns a context without roots. truststore and pip-system-certs inject a subclass that adds the system's."""
    kind = next(kind for kind in ssl.SSLContext.__mro__ if "truststore" not in kind.__module__)
    context: ssl.SSLContext = kind(ssl.PROTOCOL_TLS_CLIENT)
    for name, value in settings.items():
        # The properties of `ssl.SSLContext` recurse endlessly once that name refers to a subclass.
        getattr(_ssl._SSLContext, name).__set__(context, value)
    return context


def _server_name(pin: str) -> str:
    return f"{pin[:16]}.kenger.internal"


def _member(request: requests.PreparedRequest) -> str:
    """Returns `host:port`, without a user name or password."""
    return urlsplit(request.url or "").netloc.rpartition("@")[2]
