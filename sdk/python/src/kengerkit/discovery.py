"""Service discovery: a live view of a namespace."""

import random
from collections.abc import Iterable, Iterator
from typing import Any, Callable, NamedTuple, Optional

from ._balancer import Balancer, Node, parse_node
from ._cache import Cache
from ._feed import Feed, Json
from ._snapshot import Subject
from ._watch import Watch
from .exceptions import KengerKitError, NoNodeError, TrustError
from .http import HttpClient

#: Adds the namespace's policy to the feed. It says whether rollouts are automatic.
RESOURCES_HEADER = "X-Kenger-Resources"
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
        feed = Feed(http, "/api/upstream/watch", {"ns": namespace}, {RESOURCES_HEADER: "policy"})
        subject = Subject(f"the namespace {namespace!r}", f"namespace {namespace}", _apply, _to_rows, _from_rows)
        super().__init__(subject, feed, cache, http.timeout, _compare, on_change)

    @property
    def nodes(self) -> list[Node]:
        """All nodes, including those that are offline, draining or held. Waits and raises as `wait` does."""
        view = self._read()
        return list(view.nodes.values()) if view else []

    def pick(self, exclude: Iterable[Node] = ()) -> Node:
        """Picks a node at random, by the split's shares and the nodes' weights.

        Draining nodes, offline nodes and the last rollout's old version are fallbacks, in this order. With automatic
        rollouts, so is a version that the split does not name. `exclude` is for a retry after a failed connection.
        Raises NoNodeError if no node is left. A version that was rolled back is never picked.

        Before the first state, it waits as `wait` does, but only once and for at most 12 seconds.
        """
        view = self._read_for_pick()

        excluded = list(exclude)
        balancer = view.balancer.changed(view.namespace, removed=excluded) if excluded else view.balancer
        if node := balancer.pick(_random.random()):
            return node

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
        reason = self.error or cause or "no member has responded"
        raise NoNodeError(f"the namespace {self.namespace!r} is not loaded yet: {reason}") from cause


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
    yield view.namespace
    for node_id, node in view.nodes.items():
        fields = node.host, node.port, node.weight, node.version, node.zone, node.metadata
        yield node_id, *fields, node.is_online, node.is_draining


def _from_rows(rows: Iterator[Any]) -> _View:
    namespace = next(rows)
    return _new_view(namespace, {node_id: Node(*fields) for node_id, *fields in rows})


def _compare(previous: Optional[_View], view: _View) -> Optional[list[Node]]:
    return None if previous and previous.nodes == view.nodes else list(view.nodes.values())
