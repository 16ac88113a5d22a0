"""The session of `requests` that calls the nodes of a service.

A relative URL gets a placeholder as its host, and keeps it in cookies and redirects. Only the adapter knows the node.
So a request is prepared once, however many nodes are tried.
"""

import copy
import os
import re
from typing import Any, Callable, NamedTuple, NoReturn, Optional
from urllib.parse import urljoin, urlsplit

import requests
from requests.adapters import BaseAdapter, HTTPAdapter

from .._process.children import never_close
from .._transport.failures import is_connect_failure
from .._transport.session import PlainSession
from ..exceptions import NoNodeError
from .balancer import Node
from .call import Call
from .stream import end_with_body

#: No resolver knows it (RFC 6761, section 6.4).
PLACEHOLDER = "service.invalid"
ABSOLUTE_URL = re.compile(r"\s*[a-z][a-z0-9+.-]*://", re.IGNORECASE)
DEFAULT_PORTS = {"http": 80, "https": 443}
#: Maximum number of nodes that are tried for one request, and of those that may each take the whole timeout.
ATTEMPTS_MAX = 10
TIMEOUTS_MAX = 2
#: The index of `auth` among the arguments of `Session.request`.
AUTH_POSITION = 7
#: The connections to this many nodes stay open.
POOLS_MAX = 128

#: Scheme, host in lower case, and port.
_Origin = tuple[str, str, Optional[int]]
_Auth = Callable[[requests.PreparedRequest], requests.PreparedRequest]


class _NoNodeToConnectError(NoNodeError, requests.ConnectionError):
    """Programs catch the errors of `requests` around a request."""


class Service(NamedTuple):
    """What the session needs of its view."""

    #: Returns a call with a method, to any node but the given ones.
    pick: Callable[[str, list[Node]], Call]
    #: Returns a call with a method to this node, which a rollout counts or not.
    call: Callable[[str, Node, bool], Call]
    #: Returns the current nodes without waiting; the same object until they change.
    nodes: Callable[[], dict[int, Node]]


class _Route(NamedTuple):
    """How a request for the placeholder finds its node."""

    #: None: any node.
    node: Optional[Node] = None
    #: The program has named the node. So no other one may respond, and the call is no random sample.
    is_named: bool = False
    #: Has yet to be applied.
    auth: Optional[_Auth] = None


class _LateAuth:
    """An authentication that may wait until the node is known, because it may sign the URL."""

    def __init__(self, auth: _Auth) -> None:
        self.auth = auth

    def __call__(self, request: requests.PreparedRequest) -> requests.PreparedRequest:
        return self.auth(request)


class DirectSession(PlainSession):
    def __init__(self, scheme: str, service: Service) -> None:
        if scheme not in DEFAULT_PORTS:
            raise ValueError(f"the scheme must be 'http' or 'https', not {scheme!r}")
        super().__init__()
        # A proxy cannot reach the nodes' addresses, and ~/.netrc would send its default password to them.
        self.trust_env = False
        self.mount(f"{scheme}://", HTTPAdapter(pool_connections=POOLS_MAX))
        self._scheme = scheme
        self._origin = f"{scheme}://{PLACEHOLDER}/"
        self._service = service
        self._known_nodes: dict[int, Node] = {}
        self._nodes_by_origin: dict[_Origin, Node] = {}
        self._pid = os.getpid()

    def __getstate__(self) -> NoReturn:
        raise TypeError("the session of a view cannot be copied; call `session()` again")

    def request(self, *positional: Any, **options: Any) -> requests.Response:
        """The program does not see this request before it is sent, unlike one that it prepares itself."""
        if len(positional) <= AUTH_POSITION and callable(auth := options.get("auth") or self.auth):
            options["auth"] = _LateAuth(auth)
        return super().request(*positional, **options)

    def prepare_request(self, request: requests.Request) -> requests.PreparedRequest:
        url = request.url.decode() if isinstance(request.url, bytes) else str(request.url)
        if not ABSOLUTE_URL.match(url):
            url, route = self._origin + url.removeprefix("/"), _Route()
        elif "@" not in urlsplit(url).netloc and (node := self._nodes().get(_origin_of(url))):
            # Nodes put their own address into links, as to the next page. Those need the service's cookies.
            url, route = _with_placeholder(url), _Route(node, is_named=True)
        else:
            return super().prepare_request(request)

        request = copy.copy(request)
        request.url = url
        if isinstance(request.auth, _LateAuth):
            route = route._replace(auth=request.auth.auth)
            request.auth = lambda prepared: prepared
        return _with_route(super().prepare_request(request), route)

    def get_redirect_target(self, resp: requests.Response) -> Optional[str]:
        """A node's redirect to itself stays within the service, and so keeps cookies and credentials."""
        target = super().get_redirect_target(resp)
        if target and isinstance(getattr(resp, "connection", None), _NodeAdapter):
            found = urljoin(resp.url, target)
            own_urls = resp.url, f"{self._scheme}://{resp.request.headers.get('Host', PLACEHOLDER)}"
            if _origin_of(found) in map(_origin_of, own_urls):
                return _with_placeholder(found)
        return target

    def rebuild_auth(self, prepared_request: requests.PreparedRequest, response: requests.Response) -> None:
        """Called for a redirect. It stays on its node, because another version may not have the target."""
        super().rebuild_auth(prepared_request, response)  # type: ignore[no-untyped-call]
        if isinstance(adapter := getattr(response, "connection", None), _NodeAdapter):
            _with_route(prepared_request, adapter.route)

    def get_adapter(self, url: str) -> BaseAdapter:
        if self._pid != os.getpid():
            self._leave_connections()
        if not url.startswith(self._origin):
            return super().get_adapter(url)
        self._nodes()
        return _NodeAdapter(self._service, super().get_adapter, _Route())

    def _nodes(self) -> dict[_Origin, Node]:
        """Returns the current nodes, and closes the connections to those that are gone."""
        nodes = self._service.nodes()
        if nodes is not self._known_nodes:
            current = {(self._scheme, node.host.lower(), node.port): node for node in nodes.values()}
            self._drop_pools(self._nodes_by_origin.keys() - current.keys())
            self._known_nodes, self._nodes_by_origin = nodes, current  # type: ignore[assignment]
        return self._nodes_by_origin

    def _drop_pools(self, origins: set[_Origin]) -> None:
        for adapter in list(self.adapters.values()):
            if origins and isinstance(adapter, HTTPAdapter):
                pools = adapter.poolmanager.pools
                for key in pools.keys():  # noqa: SIM118
                    if (key.key_scheme, key.key_host.strip("[]"), key.key_port) in origins:
                        pools.pop(key, None)

    def _leave_connections(self) -> None:
        """They belong to the process that this one was forked from."""
        for adapter in self.adapters.values():
            if isinstance(adapter, HTTPAdapter):
                never_close((adapter.poolmanager, adapter.proxy_manager))
                settings: Any = adapter
                settings.init_poolmanager(settings._pool_connections, settings._pool_maxsize, settings._pool_block)
                adapter.proxy_manager = {}
        self._pid = os.getpid()


class _NodeAdapter(BaseAdapter):
    """Sends a request to a node, through the adapter that the session has for that node's URL.

    `route` is for requests without one. Digest authentication sends such a copy through the adapter of a response.
    """

    def __init__(self, service: Service, find: Callable[[str], BaseAdapter], route: _Route) -> None:
        super().__init__()
        self._service = service
        self._find = find
        self.route = route

    def send(self, request: requests.PreparedRequest, *positional: Any, **options: Any) -> requests.Response:
        route: _Route = getattr(request, "_kenger_route", self.route)
        _with_route(request, route._replace(auth=None))
        failures: dict[Node, Exception] = {}
        while True:
            call = self._next_call(request.method or "", route, failures)
            addressed = _addressed(call.node, request)
            if route.auth:
                _authenticate(addressed, route.auth, request)
            try:
                response = self._send_to(call, addressed, positional, options)
            except Exception as error:
                failures[call.node] = error
                timeouts = sum(isinstance(failure, requests.ConnectTimeout) for failure in failures.values())
                is_exhausted = route.is_named or len(failures) == ATTEMPTS_MAX or timeouts == TIMEOUTS_MAX
                if is_exhausted or not is_connect_failure(error):
                    raise
                continue

            if route.auth:
                _keep_credentials(request, addressed)
            # Digest authentication sends a copy of the one through the other.
            response.request = request
            response.connection = _NodeAdapter(self._service, self._find, _Route(call.node, route.is_named))  # type: ignore[assignment]
            return response

    def _next_call(self, method: str, route: _Route, failures: dict[Node, Exception]) -> Call:
        if route.node and not failures:
            return self._service.call(method, route.node, not route.is_named)
        try:
            return self._service.pick(method, list(failures))
        except NoNodeError as error:
            raise failures.popitem()[1] if failures else _NoNodeToConnectError(error.message) from None

    def _send_to(
        self, call: Call, request: requests.PreparedRequest, positional: tuple[Any, ...], options: dict[str, Any]
    ) -> requests.Response:
        call.__enter__()
        try:
            response = self._find(request.url or "").send(request, *positional, **options)
            call._record_head(response)
            _share_cookies(response, call.node)
            if options.get("stream"):
                end_with_body(call, response)
                return response
            # A body that breaks off belongs to the call.
            _ = response.content
        except BaseException as error:
            call._finish(error)
            raise
        call._finish(None)
        return response

    def close(self) -> None:
        """The connections are those of the session's other adapters."""


def _addressed(node: Node, request: requests.PreparedRequest) -> requests.PreparedRequest:
    addressed = copy.copy(request)
    addressed.headers = request.headers.copy()
    url = request.url or ""
    default_port = f":{DEFAULT_PORTS[url.partition(':')[0]]}"
    addressed.url = url.replace(PLACEHOLDER, node.address.removesuffix(default_port), 1)
    return addressed


def _authenticate(addressed: requests.PreparedRequest, auth: _Auth, original: requests.PreparedRequest) -> None:
    """Leaves the original ready for another node."""
    # The hooks of an authentication come first, so that the program's do not see a challenge.
    addressed.hooks = {event: [] for event in original.hooks}
    addressed.prepare_auth(auth)
    addressed.prepare_hooks(original.hooks)
    # A signer that has read a stream puts its bytes in its place.
    if not isinstance(original.body, (str, bytes, type(None))):
        original.body = addressed.body


def _keep_credentials(original: requests.PreparedRequest, sent: requests.PreparedRequest) -> None:
    """Redirects and hooks send the original again. The session already holds its dictionary of hooks."""
    original.hooks.update(sent.hooks)
    vars(original).update(vars(sent), url=_with_placeholder(sent.url or ""), hooks=original.hooks)


def _share_cookies(response: requests.Response, node: Node) -> None:
    """Makes a cookie that names the node's own host as its domain one of the service."""
    if "Set-Cookie" in response.headers and (original := getattr(response.raw, "_original_response", None)):
        own_domain = re.compile(rf";\s*domain\s*=\s*\.?{re.escape(node.host)}\s*(?=;|$)", re.IGNORECASE)
        cookies = original.msg.get_all("Set-Cookie", [])
        del original.msg["Set-Cookie"]
        for cookie in cookies:
            original.msg["Set-Cookie"] = own_domain.sub("", cookie)


def _origin_of(url: str) -> _Origin:
    parts = urlsplit(url.strip())
    try:
        return parts.scheme, parts.hostname or "", parts.port or DEFAULT_PORTS.get(parts.scheme)
    except ValueError:
        # `requests` reports the invalid port.
        return parts.scheme, "", None


def _with_placeholder(url: str) -> str:
    parts = urlsplit(url.strip())
    return parts._replace(netloc=PLACEHOLDER, path=parts.path or "/").geturl()


def _with_route(request: requests.PreparedRequest, route: _Route) -> requests.PreparedRequest:
    request._kenger_route = route  # type: ignore[attr-defined]
    return request
