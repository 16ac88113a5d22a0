"""The session of `requests` that calls the nodes of a service.

A relative URL gets a placeholder as its host, and keeps it in cookies and redirects. Only the adapter knows the node.
So a request is prepared once, however many nodes are tried.
"""

import copy
import os
import re
from typing import Any, Callable, NoReturn, Optional
from urllib.parse import urljoin, urlsplit

import requests
from requests.adapters import BaseAdapter, HTTPAdapter

from ._balancer import Node
from ._calls import Call
from ._children import never_close
from ._failures import is_connect_failure, is_refusal
from ._session import PlainSession
from .exceptions import NoNodeError

#: No resolver knows it (RFC 6761, section 6.4).
PLACEHOLDER = "service.invalid"
ABSOLUTE_URL = re.compile(r"\s*[a-z][a-z0-9+.-]*://", re.IGNORECASE)
#: Maximum number of nodes that are tried for one request, and of those that may each take the whole timeout.
ATTEMPTS_MAX = 10
TIMEOUTS_MAX = 2
#: The connections to this many nodes stay open.
POOLS_MAX = 128


class _NoNodeToConnectError(NoNodeError, requests.ConnectionError):
    """Programs catch the errors of `requests` around a request."""


class DirectSession(PlainSession):
    """`begin` returns a call with a method, to any node but the given ones."""

    def __init__(self, scheme: str, begin: Callable[[str, list[Node]], Call]) -> None:
        if scheme not in ("http", "https"):
            raise ValueError(f"the scheme must be 'http' or 'https', not {scheme!r}")
        super().__init__()
        # A proxy cannot reach the nodes' addresses, and ~/.netrc would send its default password to them.
        self.trust_env = False
        self.mount(f"{scheme}://", HTTPAdapter(pool_connections=POOLS_MAX))
        self._origin = f"{scheme}://{PLACEHOLDER}/"
        self._balancer = _BalancingAdapter(begin, super().get_adapter)
        self._pid = os.getpid()

    def __getstate__(self) -> NoReturn:
        raise TypeError("the session of a view cannot be copied; call `session()` again")

    def prepare_request(self, request: requests.Request) -> requests.PreparedRequest:
        url = request.url.decode() if isinstance(request.url, bytes) else str(request.url)
        if not ABSOLUTE_URL.match(url):
            request = copy.copy(request)
            request.url = self._origin + url.removeprefix("/")
        return super().prepare_request(request)

    def get_redirect_target(self, resp: requests.Response) -> Optional[str]:
        """A node's redirect to itself stays within the service, and so keeps cookies and credentials."""
        target = super().get_redirect_target(resp)
        if target and (resp.request.url or "").startswith(self._origin):
            found = urlsplit(urljoin(resp.url, target))
            if found[:2] == urlsplit(resp.url)[:2]:
                return found._replace(netloc=PLACEHOLDER).geturl()
        return target

    def get_adapter(self, url: str) -> BaseAdapter:
        if self._pid != os.getpid():
            self._leave_connections()
        return self._balancer if url.startswith(self._origin) else super().get_adapter(url)

    def _leave_connections(self) -> None:
        """They belong to the process that this one was forked from."""
        for adapter in self.adapters.values():
            if isinstance(adapter, HTTPAdapter):
                never_close((adapter.poolmanager, adapter.proxy_manager))
                settings: Any = adapter
                settings.init_poolmanager(settings._pool_connections, settings._pool_maxsize, settings._pool_block)
                adapter.proxy_manager = {}
        self._pid = os.getpid()


class _BalancingAdapter(BaseAdapter):
    """Sends a request to a node, through the adapter that the session has for that node's URL."""

    def __init__(self, begin: Callable[[str, list[Node]], Call], find: Callable[[str], BaseAdapter]) -> None:
        super().__init__()
        self._begin = begin
        self._find = find

    def send(self, request: requests.PreparedRequest, *positional: Any, **options: Any) -> requests.Response:
        failures: dict[Node, Exception] = {}
        while True:
            try:
                call = self._begin(request.method or "", list(failures))
            except NoNodeError as error:
                raise failures.popitem()[1] if failures else _NoNodeToConnectError(error.message) from None

            try:
                with call:
                    return self._send_to(call, request, positional, options)
            except Exception as error:
                failures[call.node] = error
                timeouts = sum(isinstance(failure, requests.ConnectTimeout) for failure in failures.values())
                if not is_connect_failure(error) or len(failures) == ATTEMPTS_MAX or timeouts == TIMEOUTS_MAX:
                    raise

    def _send_to(
        self, call: Call, request: requests.PreparedRequest, positional: tuple[Any, ...], options: dict[str, Any]
    ) -> requests.Response:
        addressed = copy.copy(request)
        addressed.url = url = (request.url or "").replace(PLACEHOLDER, call.node.address, 1)
        try:
            response = self._find(url).send(addressed, *positional, **options)
        except Exception as error:
            call._rerouted = is_refusal(error)
            raise

        call.status = response.status_code
        # Digest authentication sends a copy of the one through the other.
        response.request = request
        response.connection = self  # type: ignore[assignment]
        if not options.get("stream"):
            # A body that breaks off belongs to the call.
            _ = response.content
        return response

    def close(self) -> None:
        """The connections are those of the session's other adapters."""
