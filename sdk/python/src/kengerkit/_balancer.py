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

from ._feed import Json

#: In a split, it stands for all versions that are not listed.
OTHER_VERSIONS = "*"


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


class _Candidate(NamedTuple):
    node: Node
    #: Only the nodes with the lowest rank serve. Unlike a gateway, a client has no health checks that could show that
    #: an offline node is alive, so it prefers any online one.
    rank: tuple[_Standing, bool, bool]
    #: The entry of the split whose share it divides with others. None: it is held, or there is no split.
    pool: Optional[str]
    share: float


class Balancer:
    """The nodes that serve, and their parts of the picks."""

    def __init__(self, namespace: Json, nodes: Iterable[Node]) -> None:
        candidates = [_candidate(node, namespace) for node in nodes if node.weight > 0]
        candidates = [it for it in candidates if it.rank[0] != _Standing.WITHHELD]
        best = min((it.rank for it in candidates), default=None)
        candidates = [it for it in candidates if it.rank == best]

        pool_weights: Counter[Optional[str]] = Counter()
        for it in candidates:
            pool_weights[it.pool] += it.node.weight

        self._nodes = [it.node for it in candidates]
        self._bounds = list(
            itertools.accumulate(it.share * it.node.weight / pool_weights[it.pool] for it in candidates)
        )

    def pick(self, point: float) -> Optional[Node]:
        """Returns the node at a `point` from 0 to 1."""
        if not self._nodes:
            return None
        return self._nodes[bisect.bisect(self._bounds, point * self._bounds[-1], hi=len(self._nodes) - 1)]


def _candidate(node: Node, namespace: Json) -> _Candidate:
    standing = _Standing.HAS_SHARE
    pool = None
    share = 100.0
    if split := namespace.get("split"):
        entry = node.version if node.version in split["shares"] else OTHER_VERSIONS
        if split["shares"].get(entry):
            pool = entry
            share = split["shares"][entry]
        else:
            standing = _standing_of_held(node.version, namespace)
    return _Candidate(node, (standing, not node.is_online, node.is_draining), pool, share)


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
