"""The session of `requests` that carries the token."""

import contextlib
import ipaddress
import socket
from typing import TYPE_CHECKING, Any, Optional
from urllib.parse import urlsplit

import requests
from requests.adapters import BaseAdapter

from .._process.forks import tls_request
from .tls import TlsAdapter

if TYPE_CHECKING:
    PlainSession = requests.Session
else:
    # requests-cache installs a subclass, which would respond with old values and store secrets on disk.
    PlainSession = next(kind for kind in requests.Session.__mro__ if kind.__module__ == "requests.sessions")


class Session(PlainSession):
    """Never downgrades from TLS, never reads ~/.netrc, and never uses a proxy for loopback."""

    __attrs__ = [*PlainSession.__attrs__, "tls"]  # noqa: RUF012

    #: Set once there is a pin or CA file. It then sends every request, whatever adapters are mounted.
    tls: Optional[TlsAdapter] = None

    def prepare_request(self, request: requests.Request) -> requests.PreparedRequest:
        # Without `auth`, requests replaces the token by a password from ~/.netrc.
        in_url = requests.utils.get_auth_from_url(request.url)
        request.auth = request.auth or self.auth or (in_url if any(in_url) else _keep_token)
        return super().prepare_request(request)

    def rebuild_auth(self, prepared_request: requests.PreparedRequest, response: requests.Response) -> None:
        """Called for a redirect. Drops the token as `requests` does, but adds no password."""
        if self.should_strip_auth(response.url, prepared_request.url):  # type: ignore[no-untyped-call]
            prepared_request.headers.pop("Authorization", None)

    def get_adapter(self, url: str) -> BaseAdapter:
        return self.tls if self.tls and url.startswith("https://") else super().get_adapter(url)

    def get_redirect_target(self, resp: requests.Response) -> Optional[str]:
        target = super().get_redirect_target(resp)
        return _with_tls(target) if target and resp.url.startswith("https://") else target

    def close(self) -> None:
        super().close()
        if self.tls:
            self.tls.close()

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        url = request.url or ""
        if self.tls:
            request.url = url = _with_tls(url)
        # A proxy would see the token, and connect to its own machine.
        if requests.utils.select_proxy(url, options.get("proxies")) and _is_loopback(urlsplit(url).hostname or ""):
            options["proxies"] = {}
        with tls_request() if is_https(url) else contextlib.nullcontext():
            return super().send(request, **options)


def socket_of(stream: requests.Response) -> socket.socket:
    """`requests` has no interface for this, and `connection.sock` is None after `Connection: close`."""
    raw: Any = stream.raw
    found: socket.socket = raw._fp.fp.raw._sock
    return found


def is_https(url: str) -> bool:
    return url.lower().startswith("https://")


def _with_tls(url: str) -> str:
    """Changes http to https. The port stays, because members serve both on the same one."""
    parts = urlsplit(url)
    if parts.scheme == "http":
        parts = parts._replace(scheme="https", netloc=parts.netloc if parts.port else f"{parts.netloc}:80")
    return parts.geturl()


def _is_loopback(host: str) -> bool:
    # RFC 6761, section 6.3.
    if host.rstrip(".").rpartition(".")[2] == "localhost":
        return True
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        # The proxy may be able to resolve the name.
        return False
    addresses = (ipaddress.ip_address(str(address[0]).removeprefix("::ffff:")) for *_, address in found)
    return any(address.is_loopback or address.is_unspecified for address in addresses)


def _keep_token(request: requests.PreparedRequest) -> requests.PreparedRequest:
    return request
