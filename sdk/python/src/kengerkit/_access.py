"""Says when a token does not cover a configuration key, which then reads as missing.

An exception would be clearer, but would crash services that have been running with their defaults.
"""

import logging
from typing import NamedTuple, Optional

from ._feed import Json

log = logging.getLogger("kengerkit")

#: No prefix covers this key.
API_TOKENS = "api_tokens"
#: Maximum number of different messages in one process. A program may build its keys from requests.
MESSAGES_MAX = 100

_logged: dict[str, object] = {}


class Access(NamedTuple):
    #: The beginnings of the keys that the token may read. None for all keys, or if the member does not say.
    prefixes: Optional[tuple[str, ...]] = None

    @classmethod
    def of(cls, message: Json) -> "Access":
        """Reads a page of entries, or a snapshot."""
        prefixes = message.get("readable_prefixes")
        return cls(None if prefixes is None else tuple(prefix.removesuffix("*") for prefix in prefixes))

    def covers(self, key: str) -> bool:
        return self.prefixes is None or (str(key).startswith(self.prefixes) and key != API_TOKENS)

    def explain(self, key: str) -> str:
        return f"the token does not cover the configuration key {key!r}; it may read only {self._names()}"

    def check_key(self, key: str) -> None:
        if not self.covers(key):
            _log_once(logging.WARNING, f"{self.explain(key)}, so the key reads as missing")

    def check_watch(self, prefix: str) -> None:
        if self.covers(prefix):
            return
        if prefix:
            keys = f"all configuration keys that start with {prefix!r}"
            _log_once(logging.WARNING, f"the token does not cover {keys}; it may watch only {self._names()}")
        else:
            # This is how a program follows all of its own keys.
            _log_once(logging.INFO, f"the token may watch only the configuration keys {self._names()}")

    def _names(self) -> str:
        return ", ".join(f"{prefix}*" for prefix in self.prefixes or ())


def _log_once(level: int, message: str) -> None:
    # `setdefault` is atomic. A lock could be held during a fork.
    claim = object()
    if len(_logged) < MESSAGES_MAX and _logged.setdefault(message, claim) is claim:
        log.log(level, "%s", message)
