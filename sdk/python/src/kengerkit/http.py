"""Requests to the members of the registry."""

import copy
import ipaddress
import os
import socket
from collections.abc import Sequence
from typing import Any, Optional, Union
from urllib.parse import urlsplit

import requests
from urllib3.exceptions import NewConnectionError

from . import _settings
from .exceptions import AuthenticationError, KengerKitError, NotFoundError, ServerError, ValidationError

BaseUrl = Union[str, Sequence[str]]

#: With these answers, the registry has done nothing: too many requests, and no leader.
NOTHING_DONE = (429, 503)
#: Seconds to connect to one address of a member before the next is tried. Allows for one retransmitted SYN.
CONNECT_TIMEOUT = 2.0


class _Session(requests.Session):
    """Never uses a proxy for loopback: it would see the token, and connect to its own machine."""

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        url = request.url or ""
        if requests.utils.select_proxy(url, options.get("proxies")) and _is_loopback(urlsplit(url).hostname or ""):
            options["proxies"] = {}
        return super().send(request, **options)


class HttpClient:
    """Sends requests to one member, and changes to the next one when it fails."""

    def __init__(self, base_url: BaseUrl, token: str, timeout: float = 30) -> None:
        urls = base_url.split(",") if isinstance(base_url, str) else base_url
        self.members = [_member_url(url) for url in urls if url.strip()] or [""]
        #: The member that gets the next request.
        self.base_url = self.members[0]
        self.token = _settings.token(token)
        self.timeout = timeout
        self.session = _Session()
        self.session.headers.update({"Content-Type": "application/json", "Authorization": f"Bearer {self.token}"})
        self._pid = os.getpid()

    def get(
        self, path: str, params: Optional[dict[str, Any]] = None, *, timeout: Optional[float] = None
    ) -> dict[str, Any]:
        return self._request("GET", path, repeatable=True, timeout=timeout or self.timeout, params=params)

    def post(
        self,
        path: str,
        json: Optional[dict[str, Any]] = None,
        *,
        repeatable: bool = False,
        timeout: Optional[float] = None,
    ) -> dict[str, Any]:
        """Sends a request that changes something.

        `repeatable` says that it does no harm if two members carry it out. Otherwise, another member gets it only if
        the first one has done nothing.
        """
        return self._request("POST", path, repeatable=repeatable, timeout=timeout or self.timeout, json=json)

    def _request(self, method: str, path: str, *, repeatable: bool, timeout: float, **body: Any) -> dict[str, Any]:
        if self._pid != os.getpid():
            # The connections belong to the process that this one was forked from.
            self.session, self._pid = copy.deepcopy(self.session), os.getpid()
        path = "/" + path.lstrip("/")
        # Callers of 0.2.1 may also pass None or a tuple, as `requests` takes them.
        timeouts = (min(timeout, CONNECT_TIMEOUT), timeout) if isinstance(timeout, (int, float)) else timeout
        for is_last in [False] * (len(self.members) - 1) + [True]:
            member = self.base_url
            try:
                response = self.session.request(method, member + path, timeout=timeouts, **body)
            except requests.RequestException as error:
                self._leave(member)
                if is_last or not (repeatable or _was_not_sent(error)):
                    raise
                continue
            status = response.status_code
            if status in NOTHING_DONE or (repeatable and status >= 500):
                self._leave(member)
                if not is_last:
                    continue
            return _parse(response)
        raise AssertionError("the last member's answer or error ends the loop")

    def _leave(self, member: str) -> None:
        """Changes to the next member, unless another thread has done that already."""
        if self.base_url == member:
            index = self.members.index(member) if member in self.members else -1
            self.base_url = self.members[(index + 1) % len(self.members)]


def _member_url(text: str) -> str:
    url = _settings.trim(text).rstrip("/")
    return url if "://" in url else f"http://{url}"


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


def _was_not_sent(error: requests.RequestException) -> bool:
    reason = getattr(error.args[0], "reason", None) if error.args else None
    return isinstance(error, requests.ConnectTimeout) or isinstance(reason, NewConnectionError)


def _parse(response: requests.Response) -> dict[str, Any]:
    """Returns the body of a good answer, and raises the error of any other."""
    status = response.status_code
    try:
        body = response.json()
    except ValueError:
        body = None
    if isinstance(body, dict) and status < 400 and body.get("code", 0) == 0:
        return body
    kinds: dict[int, type[KengerKitError]] = {
        400: ValidationError,
        401: AuthenticationError,
        404: NotFoundError,
    }
    kind = kinds.get(status, ServerError if status >= 500 else KengerKitError)
    if not isinstance(body, dict):
        raise kind(f"{response.url} answered {status} without JSON; is this the address of the registry?", status)
    message = str(body.get("message") or f"{response.url} answered {status}")
    raise kind(message, body.get("code", status), body.get("data"), body.get("error"))
