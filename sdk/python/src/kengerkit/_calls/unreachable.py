"""Remembers the nodes to which a view's calls could not connect. The Rust SDK has the same rules."""

import math
import time
from typing import NamedTuple

from .balancer import Node

#: Seconds for which a node is avoided.
AVOIDED_FOR = 10.0


class _Entry(NamedTuple):
    #: Keeps its `id` in use.
    node: Node
    until: float
    is_on_trial: bool


class Unreachable:
    """Each change of a node, such as a new registration, makes a new object, which is not avoided."""

    def __init__(self) -> None:
        self._entries: dict[int, _Entry] = {}
        self._response_at = -math.inf

    def record_response(self, node: Node) -> None:
        self._response_at = time.monotonic()
        self._entries.pop(id(node), None)

    def record_failure(self, node: Node) -> None:
        now = time.monotonic()
        entries = {key: entry for key, entry in self._entries.copy().items() if now < entry.until + AVOIDED_FOR}
        entries[id(node)] = _Entry(node, now + AVOIDED_FOR, is_on_trial=False)
        self._entries = entries

    def reaches_others(self) -> bool:
        """Returns whether a node has responded lately, so that this process's network works."""
        return time.monotonic() - self._response_at < AVOIDED_FOR

    def has_failed(self, node: Node) -> bool:
        entry = self._entries.get(id(node))
        return entry is not None and time.monotonic() < entry.until

    def admits(self, node: Node) -> bool:
        """After the pause, one call tries the node. The others wait for its result, for at most another pause."""
        entry = self._entries.get(id(node))
        if entry is None:
            return True
        now = time.monotonic()
        if now < entry.until:
            return False

        if entry.is_on_trial:
            self._entries.pop(id(node), None)
        else:
            self._entries[id(node)] = _Entry(node, now + AVOIDED_FOR, is_on_trial=True)
        return True
