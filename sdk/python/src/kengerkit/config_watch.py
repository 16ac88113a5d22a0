"""A live view of the configuration."""

import json
from functools import partial
from typing import Any, Callable, NamedTuple, Optional

from ._feed import Feed, Json
from ._watch import Watch
from .http import HttpClient

#: Values by key, as JSON: callers get copies, and `1` differs from `true`.
_Texts = dict[str, str]


class ConfigUpdate(NamedTuple):
    #: All watched keys with their values.
    values: dict[str, Any]
    #: The keys that were added, changed or deleted since the previous update. In the first one, all keys.
    changed: frozenset[str]


class ConfigWatch(Watch[_Texts, ConfigUpdate]):
    """A live view of the keys with a prefix. While the registry is down, it keeps the last values."""

    def __init__(self, http: HttpClient, prefix: str, on_change: Optional[Callable[[ConfigUpdate], object]]) -> None:
        feed = Feed(http, "/api/config/watch", {})
        super().__init__("the configuration", feed, http.timeout, partial(_apply, prefix), _compare, on_change)

    @property
    def values(self) -> dict[str, Any]:
        """All watched keys with their values. Empty before the first state."""
        return _values(self._follower.state or {})

    def get(self, key: str, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if it is missing or nothing is loaded yet.

        Only the first read in a child process blocks.
        """
        text = (self._follower.state or {}).get(key)
        return default if text is None else json.loads(text)


def _apply(prefix: str, previous: Optional[_Texts], event: Json) -> _Texts:
    changes = event.get("config", [])
    if previous is None:
        changes = [{"type": "config_put", "entry": entry} for entry in changes]

    texts = dict(previous or {})
    for change in changes:
        if change["type"] == "config_deleted":
            texts.pop(change["key"], None)
        elif change["entry"]["key"].startswith(prefix):
            texts[change["entry"]["key"]] = json.dumps(change["entry"]["value"])
    return texts


def _compare(previous: Optional[_Texts], texts: _Texts) -> Optional[ConfigUpdate]:
    if previous == texts:
        return None
    changed = frozenset(key for key, _ in (previous or {}).items() ^ texts.items())
    return ConfigUpdate(_values(texts), changed)


def _values(texts: _Texts) -> dict[str, Any]:
    return {key: json.loads(text) for key, text in texts.items()}
