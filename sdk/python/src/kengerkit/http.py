"""Requests to the members of the registry."""

import contextlib
import copy
import math
import os
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Optional, Union

import requests

from ._process.children import never_close
from ._system import settings
from ._transport import failures
from ._transport.credentials import Credentials, FilePath, Pins
from ._transport.race import race
from ._transport.session import Session, is_https, socket_of
from ._transport.tls import HEALTH_PATH, NotSentError, TlsAdapter
from .exceptions import AuthenticationError, KengerKitError, NotFoundError, ServerError, TrustError, ValidationError

BaseUrl = Union[str, Sequence[str]]

#: With these answers, the registry has done nothing: too many requests, and no leader.
NOTHING_DONE = (429, 503)
#: Seconds to connect to one address of a member before the next is tried. Allows for one retransmitted SYN.
CONNECT_TIMEOUT = 2.0
#: Seconds of silence after which the other members get a request first. It applies to each round trip.
PATIENCE_MIN = 1.5
#: The same for a health check, which needs no leader.
PROBE_TIMEOUT = 1.0
#: Seconds that a request gets even if its deadline is closer.
TIMEOUT_MIN = 0.05
#: Asks for comments on an idle stream. The response has their interval.
KEEPALIVE_HEADER = "X-Kenger-Keepalive-Ms"
#: A stream has failed after this many of these intervals without data.
KEEPALIVES_MISSED_MAX = 2.25


class HttpClient:
    """Sends requests to one member, and changes to the next one when it fails."""

    def __init__(
        self,
        base_url: BaseUrl,
        token: str,
        timeout: float = 30,
        *,
        token_file: Optional[FilePath] = None,
        pin: Optional[Pins] = None,
        pin_file: Optional[FilePath] = None,
        ca_file: Optional[FilePath] = None,
    ) -> None:
        urls = base_url.split(",") if isinstance(base_url, str) else base_url
        self.members = _member_urls(urls) or [""]
        #: The https members that have not responded since TLS failed with them.
        self._unverified: set[str] = set()
        #: The member that gets the next request.
        self.base_url = self.members[0]
        self.timeout = timeout
        #: Grows while the members are slow.
        self._patience = PATIENCE_MIN
        self.session = Session()
        self.session.headers["Content-Type"] = "application/json"
        self._pid = os.getpid()
        self._credentials = Credentials(token, token_file, pin, pin_file, ca_file)
        self._secret: Optional[str] = None
        self._refresh_credentials()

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
        deadline: float = math.inf,
    ) -> dict[str, Any]:
        """Sends a request that changes something.

        `repeatable` says that it does no harm if two members carry it out. Otherwise, another member gets it only if
        the first one has done nothing. `timeout` applies to each member, and `deadline`, a value of `time.monotonic`,
        to all together.
        """
        timeout = timeout or self.timeout
        return self._request("POST", path, repeatable=repeatable, timeout=timeout, deadline=deadline, json=json)

    @contextlib.contextmanager
    def stream(
        self,
        path: str,
        params: dict[str, str],
        headers: dict[str, str],
        timeout: float,
        *,
        deadline: float = math.inf,
        concurrently: bool = False,
    ) -> Iterator[requests.Response]:
        """Opens a stream of server-sent events. After any error, the next request goes to another member.

        With `concurrently`, threads ask all other members if the current one is late.
        """
        headers = {"Accept": "text/event-stream", "Accept-Encoding": "identity", **headers}
        request = {"deadline": deadline, "params": params, "headers": headers, "stream": True}
        member, response = (self._open_concurrently if concurrently else self._open)(path, timeout, request)
        with response:
            try:
                if not response.ok or not response.headers.get("Content-Type", "").startswith("text/event-stream"):
                    _parse(response)
                    raise KengerKitError(f"{response.url} is no event stream; is this the address of the registry?")
                _limit_silence(response, timeout)
                yield response
            except Exception as error:
                failures.reword(error, member)
                self._leave(member)
                raise

    def _open(self, path: str, timeout: float, request: dict[str, Any]) -> tuple[str, requests.Response]:
        return self._send("GET", path, repeatable=True, timeout=timeout, **request)

    def _open_concurrently(self, path: str, timeout: float, request: dict[str, Any]) -> tuple[str, requests.Response]:
        """Members that fail are left to the usual failover, which runs beside the other attempts."""
        self._prepare_session()
        first, *others = self._order()
        # A plaintext member must not get the token before it is known whether TLS fails with another one.
        may_downgrade = not self.session.tls and any(is_https(other) != is_https(first) for other in others)
        if may_downgrade or not others:
            return self._open(path, timeout, request)

        def ask_only(member: str) -> tuple[str, requests.Response]:
            rival = copy.copy(self)
            rival.members = [member]
            rival.base_url = member
            _, response = rival._open(path, min(timeout, self._patience), request)
            # A rejection may come from an outdated address late in the list.
            if not (response.ok and _is_final(response, is_stream=True)):
                _drop(response)
                raise ServerError(f"{member} has responded with {response.status_code}")
            return member, response

        # An attempt that has lost must not change the current member later.
        usual = copy.copy(self)
        try:
            member, response = race(
                partial(usual._open, path, timeout, request),
                [partial(ask_only, other) for other in others],
                discard=lambda opened: _drop(opened[1]),
            )
        finally:
            self.base_url = usual.base_url
            self._patience = usual._patience
        self.base_url = member
        return member, response

    def _with_own_connections(self) -> "HttpClient":
        other = copy.copy(self)
        other.session = copy.deepcopy(self.session)
        other._pid = os.getpid()
        return other

    def _identify(self) -> str:
        """Describes the registry and the credentials, including the secret. The order of members does not matter."""
        self._refresh_credentials()
        trust = self.session.tls.trust if self.session.tls else None
        roots = [sorted(trust.pins), trust.roots.hex()] if trust else None
        return repr([sorted(self._order()), self.session.headers.get("Authorization"), roots])

    def _request(self, method: str, path: str, *, repeatable: bool, timeout: float, **body: Any) -> dict[str, Any]:
        _, response = self._send(method, path, repeatable=repeatable, timeout=timeout, **body)
        return _parse(response)

    def _send(
        self, method: str, path: str, *, repeatable: bool, timeout: float, deadline: float = math.inf, **body: Any
    ) -> tuple[str, requests.Response]:
        """Returns the member that responded last, and its response.

        urllib3 gives a TLS handshake only the connect timeout, which a busy member can exceed. If that ends the last
        attempt, the members are tried again until `timeout` has passed.
        """
        started_at = time.monotonic()
        connect_timeout = CONNECT_TIMEOUT
        while True:
            try:
                return self._try_members(method, path, repeatable, timeout, connect_timeout, deadline, **body)
            except requests.RequestException as error:
                left = started_at + timeout - time.monotonic() if isinstance(timeout, (int, float)) else 0
                if left <= 0 or time.monotonic() >= deadline or not _is_late_handshake(error):
                    raise
                connect_timeout = min(left, CONNECT_TIMEOUT)

    def _try_members(
        self,
        method: str,
        path: str,
        repeatable: bool,
        timeout: float,
        connect_timeout: float,
        deadline: float,
        **body: Any,
    ) -> tuple[str, requests.Response]:
        """A member that is late goes to the end of the queue, where it gets the whole timeout."""
        self._prepare_session()

        path = "/" + path.lstrip("/")
        asks_to_wait = "wait" in (body.get("params") or body.get("json") or ())
        queue = self._order()
        late: set[str] = set()
        errors: list[requests.RequestException] = []
        answer: Optional[tuple[str, requests.Response]] = None
        while allowed := [member for member in queue if not self._is_downgrade(member)]:
            if (answer or errors) and time.monotonic() >= deadline:
                break
            member = allowed[0]
            queue.remove(member)

            # A request that can be sent again is its own probe.
            can_defer = len(allowed) > 1 and member not in late
            is_hurried = can_defer and repeatable and not (asks_to_wait or late)
            needs_probe = answer is not None or (can_defer and not is_hurried)
            if needs_probe and self._fails_probe(member, _until(deadline, timeout), is_strict=member not in late):
                if member not in late:
                    late.add(member)
                    queue.append(member)
                continue

            limit = _at_most(timeout, self._patience) if is_hurried else timeout
            try:
                response = self._exchange(method, member, path, _until(deadline, limit), connect_timeout, **body)
            except requests.RequestException as error:
                if not (repeatable or _was_not_sent(error)):
                    raise
                errors.append(error)
                if limit != timeout and failures.is_timeout(error):
                    late.add(member)
                    queue.append(member)
                continue

            answer = member, response
            if _is_final(response, is_stream="stream" in body):
                if not asks_to_wait:
                    self._patience = max(PATIENCE_MIN, 2 * response.elapsed.total_seconds())
                return answer
            self._leave(member)
            if not (repeatable or response.status_code in NOTHING_DONE):
                return answer

        # A 503 would say that nothing was done.
        if answer and (method == "GET" or all(map(_was_not_sent, errors))):
            return answer
        untrusted = [error for error in errors if isinstance(error, TrustError)]
        # A member that is down must not hide a wrong pin.
        raise untrusted[-1] if untrusted and _was_not_sent(errors[-1]) else errors[-1]

    def _exchange(
        self, method: str, member: str, path: str, timeout: float, connect_timeout: float, **body: Any
    ) -> requests.Response:
        self.base_url = member
        # Callers of 0.2.1 may also pass None or a tuple, as `requests` takes them.
        timeouts = (min(timeout, connect_timeout), timeout) if isinstance(timeout, (int, float)) else timeout
        try:
            response = self.session.request(method, member + path, timeout=timeouts, **body)
            if not response.ok:
                # Frees the connection of a stream.
                _ = response.content
        except requests.RequestException as error:
            if isinstance(error, requests.exceptions.SSLError) and is_https(member):
                self._unverified.add(member)
            if not _was_not_sent(error):
                failures.reword(error, member)
            self._leave(member)
            raise
        self._unverified.discard(member)
        return response

    def _fails_probe(self, member: str, timeout: float, *, is_strict: bool) -> bool:
        """Sends a health check. Any error but a timeout is left for the request itself to report.

        Another program's response counts only if `is_strict`, because a proxy may forward just the API.
        """
        no_token: dict[str, Any] = {"Authorization": None}
        limit = _at_most(timeout, PROBE_TIMEOUT)
        try:
            response = self.session.get(member + HEALTH_PATH, headers=no_token, timeout=limit, allow_redirects=False)
        except requests.RequestException as error:
            return failures.is_timeout(error)
        return is_strict and _is_foreign(response, is_stream=False)

    def _prepare_session(self) -> None:
        if self._pid != os.getpid():
            # The connections belong to the process that this one was forked from.
            never_close(self.session)
            self.session, self._pid = copy.deepcopy(self.session), os.getpid()
        self._refresh_credentials()

    def _refresh_credentials(self) -> None:
        secret, trust = self._credentials.current()
        # TLS is enabled first and never disabled, so that no thread sends a pinned secret in plaintext.
        if trust and not (self.session.tls and self.session.tls.trust == trust):
            self.session.tls = TlsAdapter(trust)
        if secret != self._secret:
            self.session.headers["Authorization"] = f"Bearer {secret}"
            self.token = self._secret = secret

    def _order(self) -> list[str]:
        """Returns the members, starting with the current one, which a caller may have set to any address."""
        current = self.base_url
        if current not in self.members:
            is_replacement = len(self.members) == 1 and not self._is_downgrade(current)
            return [current] if is_replacement else [current, *self.members]
        index = self.members.index(current)
        return self.members[index:] + self.members[:index]

    def _is_downgrade(self, member: str) -> bool:
        """Plaintext members are skipped after a TLS failure, which must not expose the token."""
        has_failed = not self._unverified.isdisjoint(self.members)
        return has_failed and not self.session.tls and not is_https(member)

    def _leave(self, member: str) -> None:
        """Changes to the next member, unless another thread has done that already."""
        if self.base_url == member:
            index = self.members.index(member) if member in self.members else -1
            self.base_url = self.members[(index + 1) % len(self.members)]


def _is_final(response: requests.Response, *, is_stream: bool) -> bool:
    """Returns whether another member would respond in the same way."""
    status = response.status_code
    return status < 500 and status not in NOTHING_DONE and not _is_foreign(response, is_stream=is_stream)


def _drop(stream: requests.Response) -> None:
    """`stream.close` would return the connection to its pool, which warns if many views do that concurrently."""
    stream.raw.close()


def _is_foreign(response: requests.Response, *, is_stream: bool) -> bool:
    """Returns whether another program has responded at a member's address."""
    if is_stream and response.ok:
        return not response.headers.get("Content-Type", "").startswith("text/event-stream")
    return not response.content.lstrip().startswith(b"{")


def _at_most(timeout: object, limit: float) -> float:
    return min(timeout, limit) if isinstance(timeout, (int, float)) else limit


def _until(deadline: float, timeout: float) -> float:
    """Shortens a timeout so that it ends at the deadline."""
    return timeout if deadline == math.inf else _at_most(timeout, max(deadline - time.monotonic(), TIMEOUT_MIN))


def _limit_silence(stream: requests.Response, timeout: float) -> None:
    """Sets the timeout of a stream's body, which depends on its head."""
    interval_ms = stream.headers.get(KEEPALIVE_HEADER, "")
    if interval_ms.isdecimal():
        timeout = _at_most(timeout, KEEPALIVES_MISSED_MAX * int(interval_ms) / 1000)

    # A stream that has ended has no socket.
    with contextlib.suppress(AttributeError):
        socket_of(stream).settimeout(timeout)


def _member_urls(texts: Sequence[str]) -> list[str]:
    urls = [settings.trim(text).rstrip("/") for text in texts if text.strip()]
    scheme = "https" if any(map(is_https, urls)) else "http"
    # Failover finds a member by its address, and would never get past a repeated one.
    return list(dict.fromkeys(url if "://" in url else f"{scheme}://{url}" for url in urls))


def _was_not_sent(error: requests.RequestException) -> bool:
    is_untrusted = isinstance(error, (NotSentError, TrustError))
    return is_untrusted or failures.is_connect_failure(error) or _is_late_handshake(error)


def _is_late_handshake(error: requests.RequestException) -> bool:
    """Without a pin or CA file, `requests` reports it as a read timeout."""
    return isinstance(error, (NotSentError, requests.ReadTimeout)) and failures.is_handshake_timeout(error)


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
        raise kind(f"{response.url} responded with {status} without JSON; is this the address of the registry?", status)
    message = str(body.get("message") or f"{response.url} responded with {status}")
    raise kind(message, body.get("code", status), body.get("data"), body.get("error"))
