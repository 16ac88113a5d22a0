"""Service discovery: a live view of a namespace."""

import random
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, Callable, NamedTuple, Optional

import requests

from ._calls.balancer import Balancer, Node, parse_node
from ._calls.call import Call, End
from ._calls.direct import DirectSession, Service
from ._calls.reporter import Reporter, ViewState
from ._calls.unreachable import Unreachable
from ._views.cache import Cache
from ._views.feed import Feed, Json
from ._views.replica import Replica
from ._views.snapshot import Subject
from ._views.watch import Watch
from .exceptions import KengerKitError, NoNodeError, TrustError
from .http import HttpClient

#: Adds the namespace's policy to the feed. It says whether rollouts are automatic.
RESOURCES_HEADER = "X-Kenger-Resources"
#: Says whether the view has made `calls` that it counts, and whether it `picks` for others.
VIEW_HEADER = "X-Kenger-View"
ENDED_ROLLOUTS = ("done", "rolled_back", "aborted")
#: It has no state, so neither forked workers nor `random.seed` make clients pick alike.
_random = random.SystemRandom()


class _View(NamedTuple):
    #: Empty while the namespace does not exist.
    namespace: Json
    nodes: dict[int, Node]
    balancer: Balancer


class Discovery(Watch[_View, list[Node]]):
    """A live view of a namespace. No error empties it: while the registry is down, it keeps the last state.

    Iteration and the callback give the list of all nodes, first the current one and then after each change.
    """

    def __init__(
        self,
        http: HttpClient,
        namespace: str,
        on_change: Optional[Callable[[list[Node]], object]],
        *,
        cache: Optional[Cache] = None,
    ) -> None:
        # The feed would take these for all namespaces, or for several.
        if not namespace.strip() or "," in namespace:
            raise ValueError(f"expected the name of one namespace, not {namespace!r}")
        self.namespace = namespace
        self._http = http
        self._uses: set[str] = set()
        self._unreachable = Unreachable()
        feed = Feed(http, "/api/upstream/watch", {"ns": namespace}, {RESOURCES_HEADER: "policy", VIEW_HEADER: "idle"})
        subject = Subject(f"the namespace {namespace!r}", f"namespace {namespace}", _apply, _to_rows, _from_rows)
        super().__init__(subject, feed, cache, http.timeout, _compare, on_change)

    @property
    def nodes(self) -> list[Node]:
        """All nodes, including those that are offline, draining or held. Waits and raises as `wait` does."""
        view = self._read()
        return list(view.nodes.values()) if view else []

    def pick(self, exclude: Iterable[Node] = ()) -> Node:
        """Picks a node at random, by the split's shares and the nodes' weights.

        An unhealthy node, and one to which a call has just failed to connect, is picked only as its version's last.
        Draining nodes, offline nodes and the last rollout's old version are fallbacks, in this order. With automatic
        rollouts, so is a version that the split does not name. `exclude` is for a retry after a failed connection.
        Raises NoNodeError if no node is left. A version that was rolled back is never picked.

        Before the first state, it waits as `wait` does, but only once and for at most 12 seconds.
        """
        excluded = list(exclude)
        # A retry belongs to a call that was counted.
        if not (excluded and "calls" in self._uses):
            self._note_use("picks")
        return self._pick(self._read_for_pick(), excluded)

    def call(self, method: str = "OTHER") -> Call:
        """Picks a node for a call that a rollout judges. Each HTTP `method` is compared separately.

            with view.call("POST") as call:
                call.response = httpx.post(f"http://{call.node.address}/charge")

        It never waits: before the first state, it raises NoNodeError. Retry with `pick(exclude=[call.node])`.
        """
        self._note_use("calls")
        self._follower.advance()
        if (view := self._replica.immediate_state()) is None:
            raise self._not_loaded("call `wait` or `wait_async` first")
        return Call(self._pick(view, []), method, partial(self._count, view), self._unreachable)

    def session(self, scheme: str = "http") -> requests.Session:
        """Returns a session that sends each relative URL to a picked node. A rollout judges these calls.

        It tries another node only if no connection was made. It has no token of the registry, and ignores the
        environment, such as proxy variables and ~/.netrc. A request waits for the first state as `pick` does.
        """
        session = DirectSession(scheme, Service(self._pick_call, self._call_node, self._known_nodes))
        self._note_use("calls")
        return session

    def flush(self) -> None:
        """Reports the latest calls now, and waits at most a second. Outside of a rollout, it does nothing.

        A process that exits does this automatically. Call it in a job whose process is killed or frozen afterwards.
        """
        Reporter.flush(self._http, self.namespace)

    def _pick_call(self, method: str, failed: list[Node]) -> Call:
        """Counts no retry. It avoids some nodes, so a caller that reaches none would blame the smaller version."""
        view = self._read_for_pick()
        return Call(self._pick(view, failed), method, None if failed else partial(self._count, view), self._unreachable)

    def _call_node(self, method: str, node: Node, is_counted: bool) -> Call:
        view = self._replica.immediate_state() if is_counted else None
        return Call(node, method, partial(self._count, view) if view else None, self._unreachable)

    def _known_nodes(self) -> dict[int, Node]:
        view = self._replica.known_state()
        return view.nodes if view else {}

    def _count(self, view: _View, call: Call, method: str) -> Optional[End]:
        rollout = _active_rollout(view)
        version = rollout and {rollout["from"]: "stable", rollout["to"]: "canary"}.get(call.node.version)
        if not (rollout and version):
            return None

        look = partial(_look, self._replica, rollout["id"])
        if not (reporter := Reporter.of(self._http, self.namespace, rollout["id"], look)):
            return None
        reporter.begin(call, rollout["step"], version, method)
        return reporter.end

    def _note_use(self, use: str) -> None:
        if use not in self._uses:
            self._uses.add(use)
            self._replica.feed.set_header(VIEW_HEADER, ",".join(sorted(self._uses)))

    def _pick(self, view: _View, excluded: list[Node]) -> Node:
        balancer = view.balancer.changed(view.namespace, removed=excluded) if excluded else view.balancer
        if node := balancer.pick(_random.random()):
            if self._unreachable.admits(node):
                return node
            others = [other for other in balancer.nodes_of(node.version) if not self._unreachable.has_failed(other)]
            return _random.choices(others, [other.weight for other in others])[0] if others else node

        if not view.namespace:
            raise NoNodeError(f"the namespace {self.namespace!r} does not exist")
        other = "other " if excluded else ""
        withheld = ", except in a version that is on standby or was rolled back" if balancer.has_weight else ""
        raise NoNodeError(f"the namespace {self.namespace!r} has no {other}node with a weight above 0{withheld}")

    def _read_for_pick(self) -> _View:
        cause = None
        try:
            if view := self._read():
                return view
        except (TimeoutError, KengerKitError, TrustError) as error:
            cause = error
        raise self._not_loaded(cause or "no member has responded") from cause

    def _not_loaded(self, reason: object) -> NoNodeError:
        return NoNodeError(f"the namespace {self.namespace!r} is not loaded yet: {self.error or reason}")


def _active_rollout(view: _View) -> Optional[Json]:
    rollout: Optional[Json] = view.namespace.get("rollout")
    return rollout if rollout and rollout["state"] not in ENDED_ROLLOUTS else None


def _look(replica: Replica[_View], rollout_id: int) -> ViewState:
    view = replica.known_state()
    rollout = _active_rollout(view) if view else None
    return ViewState(is_open=not replica.is_closed, has_rollout=rollout is not None and rollout["id"] == rollout_id)


def _apply(view: Optional[_View], event: Json) -> _View:
    if view is None:
        # Silent nodes are left out: only health checks could tell whether they still exist.
        namespace = _with_policy(_extended(next(iter(event["namespaces"]), {}), event), {}, event)
        return _new_view(namespace, {node["id"]: parse_node(node) for node in event["nodes"]})

    namespace = view.namespace
    nodes = view.nodes.copy()
    changed_ids: set[int] = set()
    for change in event["changes"]:
        if change["type"] == "namespace_put":
            namespace = _extended(change["namespace"], event)
        elif change["type"] == "namespace_deleted":
            namespace = {}
            changed_ids.update(nodes)
            nodes.clear()
        elif change["type"] == "node_put":
            nodes[change["node"]["id"]] = parse_node(change["node"])
            changed_ids.add(change["node"]["id"])
        elif change["type"] == "node_deleted":
            nodes.pop(change["id"], None)
            changed_ids.add(change["id"])
        else:
            raise ValueError(f"unknown change {change['type']!r}")

    namespace = _with_policy(namespace, view.namespace, event)
    removed = (view.nodes[node_id] for node_id in changed_ids if node_id in view.nodes)
    added = (nodes[node_id] for node_id in changed_ids if node_id in nodes)
    return _View(namespace, nodes, view.balancer.changed(namespace, removed, added))


def _new_view(namespace: Json, nodes: dict[int, Node]) -> _View:
    return _View(namespace, nodes, Balancer(namespace).changed(namespace, removed=(), added=nodes.values()))


def _extended(namespace: Json, event: Json) -> Json:
    """Adds the properties that the feed sends beside the namespace."""
    return {**namespace, **event.get("namespace_extensions", {}).get(namespace.get("name"), {})}


def _with_policy(namespace: Json, previous: Json, event: Json) -> Json:
    """Adds what `pick` needs of the policy, which is the only resource in the feed."""
    is_auto = previous.get("has_auto_rollouts", False) and not event.get("deleted_resources")
    for policy in event.get("resources", ()):
        is_auto = policy["spec"].get("rollout", {}).get("auto") is True
    return {**namespace, "has_auto_rollouts": is_auto} if namespace else {}


def _to_rows(view: _View) -> Iterator[Any]:
    """Leaves out `is_unhealthy`, which is out of date by the time that the cache is read."""
    yield view.namespace
    for node_id, node in view.nodes.items():
        fields = node.host, node.port, node.weight, node.version, node.zone, node.metadata
        yield node_id, *fields, node.is_online, node.is_draining


def _from_rows(rows: Iterator[Any]) -> _View:
    namespace = next(rows)
    return _new_view(namespace, {node_id: Node(*fields) for node_id, *fields in rows})


def _compare(previous: Optional[_View], view: _View) -> Optional[list[Node]]:
    return None if previous and previous.nodes == view.nodes else list(view.nodes.values())
