"""Reads the change feed, and remembers the position from which the next stream resumes."""

import contextlib
import itertools
import json
import os
from collections.abc import Iterable, Iterator
from typing import Any, Callable, Optional

import requests

from .._process import handover
from .._process.children import never_close
from .._transport.failures import is_denial, is_timeout
from .._transport.session import socket_of
from ..exceptions import KengerKitError, ServerError
from ..http import KEEPALIVE_HEADER, HttpClient

Json = dict[str, Any]

#: The interval of comments on an idle stream. It grows while the link is too slow to deliver an event in time.
KEEPALIVE_MS_MIN = 1000
KEEPALIVE_MS_MAX = 5000
#: Seconds without data after which a stream without comments has failed: three intervals of the bookmarks.
IDLE_TIMEOUT = 15.0
#: Maximum size of an event. A snapshot has some hundred thousand nodes.
EVENT_BYTES_MAX = 256 << 20
#: Other events come from a later release, and are ignored.
EVENTS = ("snapshot", "change", "bookmark", "leader")
CLUSTER_HEADER = "X-Kenger-Cluster"
#: The time since the member has heard from a leader. It is missing if the member has not since its start.
LEADER_LAG_HEADER = "X-Kenger-Leader-Lag-Ms"


class OtherClusterError(ServerError):
    """The member works, but its cluster is not the one that this feed has followed."""


class Feed:
    """A feed that may skip revisions: that of one namespace, or of the configuration."""

    def __init__(
        self, http: HttpClient, path: str, params: dict[str, str], headers: Optional[dict[str, str]] = None
    ) -> None:
        self._http = http
        self._path = path
        self._params = params
        self._headers = headers or {}
        self._cluster: Optional[str] = None
        self._revision: Optional[int] = None
        #: The configuration keys that the token covered at the last snapshot.
        self._prefixes: Optional[list[str]] = None
        #: The number of streams in a row that timed out before any progress.
        self._stalls = 0
        self._response: Optional[requests.Response] = None

    @property
    def registry(self) -> frozenset[str]:
        """The same for all feeds with these members, whatever their token."""
        return frozenset(self._http.members)

    @property
    def has_opened(self) -> bool:
        """Whether a member has accepted a stream of this process."""
        return self._response is not None

    @property
    def revision(self) -> int:
        """All changes up to this revision have been received."""
        return self._revision or 0

    def set_header(self, name: str, value: str) -> None:
        """Makes the open stream end within a second, so that the next one has this header."""
        self._headers = {**self._headers, name: value}

    def read(self, receive: Callable[[str, Json], bool]) -> None:
        """Reads one stream until `receive` returns False or a header changes. Raises why it ended otherwise.

        `receive` gets each snapshot, change and bookmark once, with its name.
        """
        headers = {KEEPALIVE_HEADER: str(min(KEEPALIVE_MS_MIN * max(self._stalls, 1), KEEPALIVE_MS_MAX))}
        declared = self._headers
        headers.update(declared)
        if self._cluster is not None:
            headers[CLUSTER_HEADER] = self._cluster
        if self._revision is not None:
            headers["Last-Event-ID"] = str(self._revision)

        def is_outdated() -> bool:
            # The first state must not wait for a second stream.
            return self._headers is not declared and self._revision is not None

        # Members that are off must not use up the time until the view falls back.
        asks_all = self._revision is None and handover.can_connect_in_threads()
        stream = self._http.stream(self._path, self._params, headers, IDLE_TIMEOUT, concurrently=asks_all)
        with stream as self._response:
            index = 0
            try:
                chunks = itertools.takewhile(lambda _: not is_outdated(), self._response.iter_content(None))
                for index, (name, event) in enumerate(parse_events(chunks)):
                    if self._advance(name, event, is_first=index == 0) and not receive(name, event):
                        return
            except requests.RequestException as error:
                # Only a second event shows progress, because the first one may be just a bookmark.
                self._stalls = self._stalls + 1 if index == 0 and is_timeout(error) else 0
                raise
            except KengerKitError as error:
                if is_denial(error):
                    # `receive` has rejected a snapshot, so there is nothing to resume from.
                    self._revision = None
                raise
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                # Resuming would bring the same event again, or skip it.
                self._revision = None
                raise ServerError(f"the feed has an invalid event: {error!r}") from error
            if not is_outdated():
                raise ServerError("the member ended the stream")

    def fetch(
        self, timeout: float, deadline: float, *, is_stale: bool = False, may_use_threads: bool = True
    ) -> tuple[Json, Optional[float]]:
        """Returns one snapshot, and the age of a stale one in seconds if it is known. The position does not move."""
        params = {**self._params, "consistency": "stale"} if is_stale else self._params
        headers = {CLUSTER_HEADER: self._cluster} if self._cluster else {}
        headers.update(self._headers)

        asks_all = may_use_threads and handover.can_connect_in_threads()
        stream = self._http.stream(self._path, params, headers, timeout, deadline=deadline, concurrently=asks_all)
        with stream as response:
            for name, event in parse_events(response.iter_content(None)):
                cluster = self._check_cluster(event)
                if name != "snapshot":
                    break
                # A member without a leader may be left over from an earlier cluster.
                if not is_stale:
                    self._cluster = cluster
                lag_ms = response.headers.get(LEADER_LAG_HEADER, "")
                return event, int(lag_ms) / 1000 if lag_ms.isdecimal() else None
            raise ServerError("the member ended the stream")

    def detach(self) -> None:
        """In a forked process: gives up the parent's stream, and makes the next one start with a snapshot."""
        # The parent may have been between an event and its effect.
        self._revision = None
        response, self._response = self._response, None
        if response is not None:
            never_close(response)
            # `close` would wait for a lock of the parent's thread. The number stays taken, because `response` owns it.
            with contextlib.suppress(OSError, ValueError, AttributeError), open(os.devnull, "rb") as null:
                os.dup2(null.fileno(), socket_of(response).fileno(), inheritable=False)

    def _advance(self, name: str, event: Json, is_first: bool) -> bool:
        """Checks an event against the position, and returns whether it is new."""
        if name != "change":
            self._cluster = self._check_cluster(event)
        elif is_first or self._revision is None:
            raise ValueError("a change arrived before a snapshot")
        if name == "leader":
            raise ServerError(event["reason"])

        revision = int(event["revision"])
        if name == "snapshot":
            self._revision = revision
            self._prefixes = event.get("readable_prefixes")
        elif is_first and event.get("readable_prefixes") != self._prefixes:
            # Only a snapshot adds and removes the entries that have not changed.
            self._revision = None
            raise ServerError("the token now covers other configuration keys")
        # The first bookmark only identifies the member: changes up to its revision may still follow.
        elif not is_first and self._revision is not None:
            if name == "change" and revision <= self._revision:
                return False
            self._revision = max(self._revision, revision)
        return True

    def _check_cluster(self, event: Json) -> str:
        """Returns the event's cluster, if this feed may follow it."""
        found: str = event["cluster_id"]
        if self._cluster not in (None, found, *event.get("replaces", ())):
            raise OtherClusterError(
                f"the member belongs to cluster {found}, not to {self._cluster}; if it replaces that one, "
                f"run `kengerctl cluster replaces {self._cluster}` there, after the services have registered"
            )
        return found


def parse_events(chunks: Iterable[bytes]) -> Iterator[tuple[str, Json]]:
    """Parses server-sent events with JSON data. An incomplete event at the end is dropped."""
    name = ""
    data = bytearray()
    line = bytearray()
    for chunk in chunks:
        if len(data) + len(line) + len(chunk) > EVENT_BYTES_MAX:
            raise ValueError(f"an event is larger than {EVENT_BYTES_MAX} bytes")

        *ends, rest = chunk.split(b"\n")
        for end in ends:
            field, colon, value = (line + end).removesuffix(b"\r").partition(b":")
            line.clear()
            if field == b"event":
                name = value.strip().decode()
            elif field == b"data":
                data += value + b"\n"
            elif not field and not colon:
                if data and name in EVENTS:
                    yield name, json.loads(data)
                name = ""
                data.clear()
        line += rest
