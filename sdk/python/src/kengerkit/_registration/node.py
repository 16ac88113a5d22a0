"""The requests that a service sends about itself."""

import contextlib
import logging
import math
import time
from http import HTTPStatus
from typing import Any, Callable, Optional

import requests

from ..exceptions import KengerKitError, NotFoundError, ServerError, TrustError
from ..http import HttpClient

log = logging.getLogger("kengerkit")

#: Seconds in which a member must answer.
ANSWER_TIMEOUT = 3.0
#: The longest time in seconds that one request to drain waits. A member that hangs is noticed after twice this time.
DRAIN_STEP = 1.0
#: Seconds between two requests to drain.
DRAIN_RETRY = 0.2
#: Seconds that a caller waits for a deregistration, with all members together.
DEREGISTER_TIMEOUT = 5.0
#: For this many seconds after a node has waited in vain for its deregistration, others wait only `LAST_CHANCE` seconds
#: for a response of the same members. Otherwise their waits would add up beyond the 10 seconds of `docker stop`.
GIVEN_UP_FOR = 3.0
LAST_CHANCE = 0.25
#: A deregistration that fails within fewer seconds does not count for this.
FAILS_FAST_WITHIN = 1.0
#: Errors that mean that there is nothing to drain. Other 404 are from registries that cannot drain nodes.
NOT_REGISTERED = ("node_not_found", "namespace_not_found")
#: A namespace that no token names, so that only a token for all namespaces may read it.
UNNAMED_NAMESPACE = "kengerkit-any-namespace"
#: No node has this revision, so a registration that requires it changes nothing.
IMPOSSIBLE_REVISION = 2**63 - 1

#: When a node last gave up on these members, unless they have accepted a request since.
_given_up_at: dict[frozenset[str], float] = {}


class Node:
    """One address in one namespace. Every request can be repeated without harm.

    `describe` returns the body of a registration. It is called each time, because users can change their settings.
    """

    def __init__(self, http: HttpClient, describe: Callable[[], dict[str, Any]]) -> None:
        self._http = http
        self._members = frozenset(http.members)
        self._describe = describe
        #: Whether this process or another one on this machine has registered the node.
        self.is_registered = False
        #: Whether the user has called `register`, which applies even if another service has the port.
        self.is_requested = False
        #: Whether the user has deregistered the node, which then stays away until it is registered again.
        self.is_withdrawn = False
        #: The TTL in seconds, from the last heartbeat response.
        self.ttl: Optional[float] = None
        #: Ends each request that changes the node, as a value of `time.monotonic`.
        self.deadline = math.inf

    def register(self) -> None:
        answer = self._post("node/register", self._describe())
        self.is_registered = True
        if (answer.get("data") or {}).get("held"):
            log.warning("the node gets no requests until a rollout or a split gives its version a share")

    def check_registration(self) -> None:
        """Raises the error with which the registry would reject the token or the settings. Registers nothing."""
        try:
            self._post("node/register", {**self._describe(), "if_revision": IMPOSSIBLE_REVISION})
        except KengerKitError as error:
            if error.error != "revision_mismatch":
                raise

    def heartbeat(self) -> Optional[float]:
        """Returns the seconds that the node stays online without another heartbeat."""
        try:
            answer = self._post("heartbeat", self.address())
        except NotFoundError:
            self.is_registered = False
            raise
        self.ttl = (answer.get("data") or {}).get("ttl_seconds")
        return self.ttl

    def deregister(self) -> None:
        started = time.monotonic()
        deadline = started + (LAST_CHANCE if self.is_hopeless() else DEREGISTER_TIMEOUT)
        try:
            with contextlib.suppress(NotFoundError):
                self._post("node/deregister", self.address(), deadline=deadline)
        except (ServerError, requests.RequestException):
            self.give_up(started)
            raise
        self.is_registered = False

    def give_up(self, waiting_since: float) -> None:
        """Records that the node was not deregistered, if that has cost time."""
        if time.monotonic() - waiting_since >= FAILS_FAST_WITHIN:
            _given_up_at[self._members] = time.monotonic()

    def is_hopeless(self) -> bool:
        """Returns whether a node of this process has just waited in vain for the same members."""
        return time.monotonic() - _given_up_at.get(self._members, -math.inf) < GIVEN_UP_FOR

    def find_online(self) -> Optional[dict[str, Any]]:
        """Returns the registry's record of the node, if it is online."""
        address = self.address()
        wanted = (address["host"].strip("[]").lower(), int(address["port"]))
        for node in self._list({"ns": address["ns"], "status": "online"}):
            if (node["host"].strip("[]"), node["port"]) == wanted:
                return dict(node)
        return None

    def list_on_port(self) -> list[dict[str, Any]]:
        """Returns the nodes with this node's port, in all namespaces that the token may read."""
        port = int(self.address()["port"])
        return [node for node in self._list({}) if node["port"] == port]

    def has_limited_token(self) -> bool:
        """Returns whether there may be namespaces that the token cannot read."""
        try:
            self._http.get("/api/upstream/node/list", {"ns": UNNAMED_NAMESPACE}, timeout=ANSWER_TIMEOUT)
        except KengerKitError as error:
            if is_temporary(error):
                raise
            return error.code == HTTPStatus.FORBIDDEN
        return False

    def drain(self, seconds: float) -> bool:
        """Keeps new requests away from the node, and waits until gateways have none under way to it.

        Returns False after `seconds`, or at once if the registry rejects the drain.
        """
        deadline = time.monotonic() + seconds
        while True:
            wait = max(min(deadline - time.monotonic(), DRAIN_STEP), 0)
            body = {**self.address(), "wait": f"{round(wait * 1000)}ms"}
            try:
                answer = self._post("node/drain", body, timeout=wait + DRAIN_STEP)
                if (answer.get("data") or {}).get("drained"):
                    return True
                self.heartbeat()
            except ServerError:
                pass  # There may soon be another leader.
            except NotFoundError as error:
                return error.error in NOT_REGISTERED
            except (KengerKitError, requests.RequestException):
                return False
            if wait == 0:
                return False
            time.sleep(min(wait, DRAIN_RETRY))

    def address(self) -> dict[str, Any]:
        described = self._describe()
        return {name: described[name] for name in ("ns", "host", "port")}

    def _list(self, query: dict[str, Any]) -> list[dict[str, Any]]:
        try:
            nodes = self._http.get("/api/upstream/node/list", query, timeout=ANSWER_TIMEOUT).get("data")
        except KengerKitError as error:
            if is_temporary(error):
                raise
            # A new namespace, or an error that the registration will report.
            return []
        return nodes if isinstance(nodes, list) else []

    def _post(
        self, path: str, body: dict[str, Any], timeout: float = ANSWER_TIMEOUT, deadline: float = math.inf
    ) -> dict[str, Any]:
        url = f"/api/upstream/{path}"
        answer = self._http.post(
            url, json=body, repeatable=True, timeout=timeout, deadline=min(deadline, self.deadline)
        )
        _given_up_at.pop(self._members, None)
        return answer


def is_temporary(error: Exception) -> bool:
    """Returns whether the same request can succeed later, without a correction by the user."""
    if isinstance(error, KengerKitError):
        return isinstance(error, ServerError) or error.code == 429
    # A malformed address is a ValueError, too.
    return isinstance(error, requests.RequestException) and not isinstance(error, (ValueError, TrustError))
