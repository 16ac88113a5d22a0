"""Picks a node by weight and split.

The Rust SDK has the same rules; `sdk/contract/discovery/pick.json` tests both.
"""

import bisect
import enum
import itertools
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Optional

from .._views.feed import Json

#: In a split, it stands for all versions that are not listed.
OTHER_VERSIONS = "*"
#: The nodes are divided into this many parts by their addresses, and a change rebuilds only the parts that it affects.
SHARDS = 48

_Address = tuple[str, int]


@dataclass(frozen=True)
class Node:
    """One instance of a service."""

    host: str
    port: int
    #: While the node is draining, the weight that it had before.
    weight: int
    #: Empty if the node has none.
    version: str
    zone: Optional[str]
    metadata: Mapping[str, str] = field(hash=False)
    is_online: bool
    is_draining: bool
    #: It fails the health checks of all gateways, and is picked only if its version has no other node.
    is_unhealthy: bool = False

    @property
    def address(self) -> str:
        """`host:port` as in a URL, with brackets around an IPv6 address."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_node(node: Json) -> Node:
    draining_weight = node.get("draining_weight")
    return Node(
        host=node["host"],
        port=node["port"],
        weight=node["weight"] if draining_weight is None else draining_weight,
        version=node["metadata"].get("version", ""),
        zone=node.get("zone"),
        metadata=node["metadata"],
        is_online=node["status"] == "online",
        is_draining=draining_weight is not None,
        is_unhealthy=node.get("unhealthy", False),
    )


class _Standing(enum.IntEnum):
    """The order in which versions serve. All but the first are held, and follow the order of gateways."""

    HAS_SHARE = enum.auto()
    #: The old version of the last rollout.
    PROVEN = enum.auto()
    #: With automatic rollouts, the new version of a rollout before its first step.
    CANARY = enum.auto()
    #: With automatic rollouts, any other version that the split does not name.
    UNNAMED = enum.auto()
    #: It is no fallback, or it was rolled back or aborted. It never serves, because the call may be a write.
    WITHHELD = enum.auto()


class _Kind(NamedTuple):
    """What decides whether a node serves, and which share it divides."""

    version: str
    is_online: bool
    is_draining: bool
    is_unhealthy: bool


class _Group(NamedTuple):
    """Nodes of one kind, with the running totals of their weights."""

    kind: _Kind
    nodes: list[Node]
    bounds: list[int]


class _Shard:
    """Some of a namespace's nodes. Never changed, so that balancers can share it."""

    def __init__(self, nodes: dict[_Address, Node]) -> None:
        self.nodes = nodes
        by_kind: dict[tuple[str, bool, bool, bool], list[Node]] = {}
        for node in nodes.values():
            if node.weight > 0:
                kind = node.version, node.is_online, node.is_draining, node.is_unhealthy
                by_kind.setdefault(kind, []).append(node)

        self.groups = [
            _Group(_Kind(*kind), same, list(itertools.accumulate(node.weight for node in same)))
            for kind, same in by_kind.items()
        ]


class _Role(NamedTuple):
    #: Only the nodes with the lowest rank serve. Unlike a gateway, a client has no health checks that could show that
    #: an offline node is alive, so it prefers any online one.
    rank: tuple[_Standing, bool, bool]
    #: The entry of the split whose share it divides with others. None: it is held, or there is no split.
    pool: Optional[str]
    share: float


class Balancer:
    """The nodes that serve, and their parts of the picks. Never changed."""

    def __init__(self, namespace: Json, shards: Optional[dict[int, _Shard]] = None) -> None:
        self._shards = shards or {}
        groups = [group for shard in self._shards.values() for group in shard.groups]
        roles = {kind: _role(kind, namespace) for kind in {group.kind for group in groups}}
        best = min((role.rank for role in roles.values() if role.rank[0] != _Standing.WITHHELD), default=None)
        serving = [group for group in groups if roles[group.kind].rank == best]
        healthy = {group.kind.version for group in serving if not group.kind.is_unhealthy}
        self._groups = [group for group in serving if not (group.kind.is_unhealthy and group.kind.version in healthy)]

        weighed = [(roles[group.kind], group.bounds[-1]) for group in self._groups]
        pool_weights: Counter[Optional[str]] = Counter()
        for role, weight in weighed:
            pool_weights[role.pool] += weight
        parts = (role.share * weight / pool_weights[role.pool] for role, weight in weighed)
        self._bounds = list(itertools.accumulate(parts, initial=0.0))

    def changed(self, namespace: Json, removed: Iterable[Node], added: Iterable[Node] = ()) -> "Balancer":
        """Returns the balancer without the addresses of some nodes, and then with others."""
        copies: dict[int, dict[_Address, Node]] = {}

        def nodes_beside(node: Node) -> dict[_Address, Node]:
            index = hash((node.host, node.port)) % SHARDS
            if index not in copies:
                copies[index] = dict(self._shards[index].nodes) if index in self._shards else {}
            return copies[index]

        for node in removed:
            nodes_beside(node).pop((node.host, node.port), None)
        for node in added:
            nodes_beside(node)[node.host, node.port] = node
        return Balancer(namespace, {**self._shards, **{index: _Shard(nodes) for index, nodes in copies.items()}})

    @property
    def has_weight(self) -> bool:
        """Whether any node has a weight above 0, even one that must not serve."""
        return any(shard.groups for shard in self._shards.values())

    def pick(self, point: float) -> Optional[Node]:
        """Returns the node at a `point` from 0 to 1."""
        if not self._groups:
            return None
        position = point * self._bounds[-1]
        index = bisect.bisect(self._bounds, position, hi=len(self._groups)) - 1
        start, end = self._bounds[index : index + 2]

        _, nodes, bounds = self._groups[index]
        return nodes[bisect.bisect(bounds, (position - start) / (end - start) * bounds[-1], hi=len(nodes) - 1)]

    def nodes_of(self, version: str) -> list[Node]:
        """Returns the serving nodes of a version."""
        return [node for group in self._groups if group.kind.version == version for node in group.nodes]


def _role(kind: _Kind, namespace: Json) -> _Role:
    standing = _Standing.HAS_SHARE
    pool = None
    share = 100.0
    if split := namespace.get("split"):
        entry = kind.version if kind.version in split["shares"] else OTHER_VERSIONS
        if split["shares"].get(entry):
            pool = entry
            share = split["shares"][entry]
        else:
            standing = _standing_of_held(kind.version, namespace)
    return _Role((standing, not kind.is_online, kind.is_draining), pool, share)


def _standing_of_held(version: str, namespace: Json) -> _Standing:
    split = namespace["split"]
    rollout = namespace.get("rollout") or {}
    # The state of the last rollout, if this is its new version.
    state = rollout["state"] if version == rollout.get("to") else None
    if state in ("rolled_back", "aborted") or version in namespace.get("rejected_versions", ()):
        return _Standing.WITHHELD
    if version == rollout.get("from"):
        return _Standing.PROVEN

    # With automatic rollouts, starting a version releases it, unless an operator has named it in the split.
    if not namespace.get("has_auto_rollouts") or any(rule["version"] == version for rule in split.get("rules", ())):
        return _Standing.WITHHELD
    if state not in (None, "done"):
        # Its rollout has put it into the split.
        return _Standing.CANARY
    # If it has won the rollout, an operator has taken its share since.
    return _Standing.WITHHELD if state or version in split["shares"] else _Standing.UNNAMED
