"""The state of a view, with its position in the registry's history."""

import enum
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Callable, Generic, Optional, TypeVar

from .feed import Json

State = TypeVar("State")


@dataclass(frozen=True)
class Subject(Generic[State]):
    """What a view follows, and how it represents that. A state is never changed in place."""

    #: For messages.
    name: str
    #: Views with the same key share a cache file.
    key: str
    #: Returns the state after an event. For a snapshot, it gets None in place of the previous state.
    apply: Callable[[Optional[State], Json], State]
    #: Converts a state into small JSON values, and back.
    to_rows: Callable[[State], Iterator[Any]]
    from_rows: Callable[[Iterator[Any]], State]


class Source(enum.Enum):
    FEED = "its last state"
    MEMBER = "the stale state of a member"
    FILE = "the saved state"


@dataclass(frozen=True)
class Snapshot(Generic[State]):
    state: State
    source: Source
    cluster: str
    #: The state is the same from this revision up to `revision`.
    first_revision: int
    revision: int
    #: When it was last known to be current, as a value of `time.time`. 0 if that is unknown.
    current_at: float

    def is_newer_than(self, other: "Snapshot[State]") -> bool:
        if self.cluster == other.cluster:
            return self.revision > other.revision
        # The revisions of two clusters cannot be compared. A member shows which one has these addresses now.
        return (self.source is Source.MEMBER, self.current_at) > (other.source is Source.MEMBER, other.current_at)
