"""The configuration keys that a token may read. A member omits all others, which must not read as missing."""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Any, NamedTuple, Optional

from ..exceptions import KengerKitError
from .feed import Json

#: No prefix covers this key.
API_TOKENS = "api_tokens"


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

    def check_key(self, key: str) -> None:
        if not self.covers(key):
            raise self._denial(f"the configuration key {key!r}")

    def check_prefix(self, prefix: str) -> None:
        """Raises unless the token covers at least some of the keys that start with it."""
        if not (self.covers(prefix) or any(granted.startswith(prefix) for granted in self.prefixes or ())):
            raise self._denial(f"any configuration key that starts with {prefix!r}")

    def _denial(self, keys: str) -> KengerKitError:
        """Returns the error with which the registry rejects a token that lacks a right."""
        granted = ", ".join(f"{prefix}*" for prefix in self.prefixes or ())
        message = f"the token does not cover {keys}; it may read only {granted}"
        return KengerKitError(message, HTTPStatus.FORBIDDEN.value, error="permission_denied")


class CoveredValues(dict[str, Any]):
    """The values of a watch whose token covers only a part of its prefix. A lookup of any other key raises."""

    # `dataclasses.asdict` and the like build another one from the items alone.
    def __init__(self, values: Iterable[tuple[str, Any]] = (), access: Optional[Access] = None) -> None:
        super().__init__(values)
        self._access = access or Access()

    def copy(self) -> "CoveredValues":
        return CoveredValues(self.items(), self._access)

    def __missing__(self, key: str) -> Any:
        self._access.check_key(key)
        raise KeyError(key)

    def __contains__(self, key: Any) -> bool:
        self._access.check_key(key)
        return super().__contains__(key)

    def get(self, key: str, default: Any = None) -> Any:
        self._access.check_key(key)
        return super().get(key, default)
