"""A live view of the configuration."""

import json
from collections.abc import Iterator
from functools import partial
from typing import Any, Callable, NamedTuple, Optional
from urllib.parse import quote

from ._views.access import Access, CoveredValues
from ._views.cache import Cache
from ._views.feed import Feed, Json
from ._views.snapshot import Subject
from ._views.watch import Watch
from .http import HttpClient

#: Lets the member leave out all other keys.
PREFIX_HEADER = "X-Kenger-Prefix"

#: Values by key, as JSON: callers get copies, and `1` differs from `true`.
_Texts = dict[str, str]


class _State(NamedTuple):
    texts: _Texts
    access: Access


class ConfigUpdate(NamedTuple):
    #: All watched keys with their values.
    values: dict[str, Any]
    #: The keys that were added, changed or deleted since the previous update. In the first one, all keys.
    changed: frozenset[str]


class ConfigWatch(Watch[_State, ConfigUpdate]):
    """A live view of the keys with a prefix. While the registry is down, it keeps the last values."""

    def __init__(
        self,
        http: HttpClient,
        prefix: str,
        on_change: Optional[Callable[[ConfigUpdate], object]],
        *,
        cache: Optional[Cache] = None,
    ) -> None:
        self._prefix = prefix
        feed = Feed(http, "/api/config/watch", {}, {PREFIX_HEADER: quote(prefix)})
        subject = Subject("the configuration", f"config {prefix}", partial(_apply, prefix), _to_rows, _from_rows)
        super().__init__(subject, feed, cache, http.timeout, partial(_compare, prefix), on_change)

    @property
    def values(self) -> dict[str, Any]:
        """All watched keys with their values. Waits and raises as `get` does."""
        state = self._read()
        return _values(self._prefix, state) if state else {}

    def get(self, key: str, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if it does not exist.

        Before the first state, it waits as `wait` does, but only once and for at most 12 seconds. While there is no
        state, it raises TimeoutError or the error of a rejected request.

        Raises ValueError for a key without the watch's prefix, and KengerKitError if the token does not cover it.
        """
        if not key.startswith(self._prefix):
            raise ValueError(f"the watch has only the keys that start with {self._prefix!r}, and {key!r} does not")
        if (state := self._read()) is None:
            return default
        if (text := state.texts.get(key)) is not None:
            return json.loads(text)
        state.access.check_key(key)
        return default


def _apply(prefix: str, previous: Optional[_State], event: Json) -> _State:
    changes = event.get("config", [])
    if previous is None:
        changes = [{"type": "config_put", "entry": entry} for entry in changes]
        previous = _State({}, Access.of(event))
        previous.access.check_prefix(prefix)

    texts = dict(previous.texts)
    for change in changes:
        if change["type"] == "config_deleted":
            texts.pop(change["key"], None)
        else:
            texts[change["entry"]["key"]] = json.dumps(change["entry"]["value"])
    return _State(texts, previous.access)


def _to_rows(state: _State) -> Iterator[Any]:
    yield state.access.prefixes
    yield from state.texts.items()


def _from_rows(rows: Iterator[Any]) -> _State:
    prefixes = next(rows)
    return _State(dict(rows), Access(None if prefixes is None else tuple(prefixes)))


def _compare(prefix: str, previous: Optional[_State], state: _State) -> Optional[ConfigUpdate]:
    if previous and previous.texts == state.texts:
        return None
    changed = frozenset(key for key, _ in (previous.texts if previous else {}).items() ^ state.texts.items())
    return ConfigUpdate(_values(prefix, state), changed)


def _values(prefix: str, state: _State) -> dict[str, Any]:
    values = {key: json.loads(text) for key, text in state.texts.items()}
    return values if state.access.covers(prefix) else CoveredValues(values.items(), state.access)
