"""Replicated configuration."""

import contextlib
import json
import sys
from collections.abc import Iterable, Mapping
from typing import Any, Callable, Optional

from ._views.access import Access
from ._views.cache import Cache
from .config_watch import ConfigUpdate, ConfigWatch
from .exceptions import KengerKitError, ValidationError
from .http import HttpClient

#: Entries of one page when an id is looked up.
LOOKUP_PAGE = 100
#: The most pages that are read when an id is looked up.
LOOKUP_PAGES_MAX = 100
#: `set_or_update` starts again at most this often, if other clients change the entry meanwhile.
RESTARTS_MAX = 5
#: With these errors, another client was faster, and the registry has done nothing.
LOST_RACE = ("config_exists", "config_not_found", "revision_mismatch")
#: The API reads any other integer as a float, because JavaScript writes large floats without a fraction.
API_INTEGERS = range(-(2**63), 2**64)
NUMBER_TYPES = ("int", "float")


class _UnnamedType(str):
    """Reads as the default of 0.2.1, but shows that the caller has named no type."""


_UNNAMED_TYPE = _UnnamedType("str")


class ConfigClient:
    """Reads and writes configuration. Values have one of the types `str`, `int`, `float`, `bool` and `json`."""

    def __init__(self, http_client: HttpClient, *, cache: Optional[Cache] = None) -> None:
        self._http = http_client
        self._cache = cache

    def get(self, key: str) -> Optional[Any]:
        """Returns the value of the key, or None if it does not exist.

        Raises KengerKitError with the code 403 if the token does not cover the key.
        """
        detail = self.get_detail(key)
        return detail.get("value") if detail else None

    def get_detail(self, key: str) -> Optional[dict[str, Any]]:
        """Returns the entry with `id`, `key`, `value`, `value_type` and `description`, or None.

        A secret entry also has `secret`.
        """
        # The registry searches for parts of keys, and lists an exact match first.
        found = self.search(key, page_size=1)
        for item in found.get("items") or []:
            if item.get("key") == key:
                return dict(item)
        Access.of(found).check_key(key)
        return None

    def set(
        self,
        key: str,
        value: Any,
        value_type: str = _UNNAMED_TYPE,
        description: Optional[str] = None,
        *,
        secret: Optional[bool] = None,
    ) -> dict[str, Any]:
        """Adds a key and returns its entry. Raises ValidationError if the key exists.

        Without `value_type`, a bool is a `bool`, and any other value a `str`.
        With `secret=True`, screens and exports hide the value, also after later writes, until one has `secret=False`.
        """
        if value_type is _UNNAMED_TYPE and isinstance(value, bool):
            value_type = "bool"
        body = {"key": key, "value": value, "value_type": value_type}
        return self._change("add", {**body, **_given(description=description, secret=secret)})

    def update(
        self,
        config_id: int,
        value: Optional[Any] = None,
        value_type: Optional[str] = None,
        description: Optional[str] = None,
        *,
        secret: Optional[bool] = None,
    ) -> dict[str, Any]:
        """Changes the given fields and returns the entry."""
        if value_type is None and _depends_on_type(value):
            value_type = _type_to_keep(self._by_id(config_id), value)
        given = _given(value=value, value_type=value_type, description=description, secret=secret)
        return self._change("update", {"id": config_id, **given})

    def update_by_key(
        self,
        key: str,
        value: Optional[Any] = None,
        value_type: Optional[str] = None,
        description: Optional[str] = None,
        *,
        secret: Optional[bool] = None,
    ) -> dict[str, Any]:
        """Changes the given fields and returns the entry. Raises ValidationError if the key does not exist."""
        entry = self._by_key(key)
        if value_type is None and _depends_on_type(value):
            value_type = _type_to_keep(entry, value)
        return self.update(int(entry["id"]), value, value_type, description, secret=secret)

    def delete(self, config_id: int) -> bool:
        """Deletes an entry and returns True."""
        self._change("delete", {"id": config_id})
        return True

    def delete_by_key(self, key: str) -> bool:
        """Deletes a key and returns True. Raises ValidationError if the key does not exist."""
        return self.delete(int(self._by_key(key)["id"]))

    def list(self, page: int = 1, page_size: int = 10) -> dict[str, Any]:
        """Returns one page as `items`, with `total`, `page` and `page_size`. The first page is 1."""
        answer = self._http.get("/api/config/list", params={"page": page, "page_size": page_size})
        return answer.get("data") or {}

    def search(self, key: str, page: int = 1, page_size: int = 10) -> dict[str, Any]:
        """Returns one page of the entries whose key contains `key`, as `list` does.

        Raises as `get` does if there is none, and the token does not cover that key.
        """
        params = {"key": key, "page": page, "page_size": page_size}
        found: dict[str, Any] = self._http.get("/api/config/search", params=params).get("data") or {}
        if key and not found.get("total"):
            Access.of(found).check_key(key)
        return found

    def set_or_update(
        self,
        key: str,
        value: Any,
        value_type: str = _UNNAMED_TYPE,
        description: Optional[str] = None,
        *,
        secret: Optional[bool] = None,
    ) -> dict[str, Any]:
        """Adds the key, or changes it if it exists. Returns its entry.

        Without `value_type`, a `bool`, `int` or `float` keeps its type, and raises ValidationError for a value that
        it cannot hold. A `json` keeps it unless the value is a string. Otherwise the type is as for `set`.
        """
        for _ in range(RESTARTS_MAX):
            try:
                return self._put(key, value, value_type, description, secret=secret, is_conditional=True)
            except KengerKitError as error:
                if error.error not in LOST_RACE:
                    raise
        # An entry that changes all the time must not make the call fail.
        return self._put(key, value, value_type, description, secret=secret, is_conditional=False)

    def batch(
        self,
        values: Optional[Mapping[str, Any]] = None,
        *,
        delete: Iterable[str] = (),
        if_revision: Optional[Mapping[str, int]] = None,
        value_types: Optional[Mapping[str, str]] = None,
        secret: Optional[bool] = None,
    ) -> dict[str, Any]:
        """Sets and deletes several keys: all in one revision, or none. Returns `revision` and the `changed` keys.

        Unless `value_types` names a key's type, its entry is read first, and keeps its type as in `set_or_update`.
        Otherwise it gets the value's own type.
        `if_revision` has the `mod_revision` that a key must have; 0 if it must not exist.
        `secret` applies to all of `values`.
        """
        if isinstance(delete, str):
            raise TypeError(f"delete takes a list of keys, such as [{delete!r}]")
        if not (if_revision is None or isinstance(if_revision, Mapping)):
            raise TypeError(f"if_revision takes a revision for each key, such as {{KEY: {if_revision!r}}}")
        values = values or {}
        types = value_types or {}
        conditions = if_revision or {}

        puts = [
            {**self._batch_put(key, value, types.get(key)), **_given(secret=secret)} for key, value in values.items()
        ]
        deletes = [{"key": key} for key in delete]
        for write in puts + deletes:
            write.update(_given(if_revision=conditions.get(write["key"])))

        written = {write["key"] for write in puts + deletes}
        if unused := (conditions.keys() - written) | (types.keys() - values.keys()):
            raise ValueError(f"if_revision or value_types has {min(unused)!r}, which the batch does not write")
        if None in conditions.values():
            raise ValueError("if_revision has None; write 0 for a key that must not exist")
        return self._change("batch", {"put": puts, "delete": deletes})

    def watch(self, prefix: str = "", on_change: Optional[Callable[[ConfigUpdate], object]] = None) -> ConfigWatch:
        """Follows the keys that start with `prefix` in a background thread, which also calls `on_change`."""
        cache = self._cache or Cache(self._http._identify, has_secrets=True)
        return ConfigWatch(self._http, prefix, on_change, cache=cache)

    def _put(
        self,
        key: str,
        value: Any,
        value_type: str,
        description: Optional[str],
        *,
        secret: Optional[bool],
        is_conditional: bool,
    ) -> dict[str, Any]:
        detail = self.get_detail(key)
        if detail is None:
            return self.set(key, value, value_type, description, secret=secret)
        if value_type is _UNNAMED_TYPE:
            value = _for_entry(detail, value)
        if value_type is not _UNNAMED_TYPE or (isinstance(value, str) and detail.get("value_type") not in NUMBER_TYPES):
            return self.update(detail["id"], value, value_type, description, secret=secret)

        if _fits(value, detail.get("value_type")):
            body = {"value": value, "value_type": detail["value_type"]}
        else:
            body = _given(value=value, value_type=value_type)
        # The new type depends on the one that was read.
        condition = detail.get("mod_revision") if is_conditional else None
        body.update(_given(description=description, secret=secret, if_revision=condition))
        return self._change("update", {"id": detail["id"], **body})

    def _batch_put(self, key: str, value: Any, value_type: Optional[str]) -> dict[str, Any]:
        if value_type is None:
            entry = self.get_detail(key) or {}
            value = _for_entry(entry, value)
            value_type = entry["value_type"] if _fits(value, entry.get("value_type")) else _own_type(value)
        return {"key": key, "value": _exact(value, value_type), "value_type": value_type}

    def _by_id(self, config_id: int) -> dict[str, Any]:
        """Returns an empty entry if there is none."""
        for page in range(1, LOOKUP_PAGES_MAX + 1):
            items = self.list(page, LOOKUP_PAGE).get("items") or []
            for item in items:
                if str(item["id"]) == str(config_id):
                    return dict(item)
            if len(items) < LOOKUP_PAGE:
                break
        return {}

    def _by_key(self, key: str) -> dict[str, Any]:
        detail = self.get_detail(key)
        if detail is None:
            raise ValidationError(f"there is no configuration with the key {key!r}")
        return detail

    def _change(self, action: str, body: dict[str, Any]) -> dict[str, Any]:
        if "value" in body:
            body["value"] = _exact(body["value"], body.get("value_type"))
        try:
            answer = self._http.post(f"/api/config/{action}", json=body)
        except ValidationError as error:
            # A member of 0.13 only says that it does not know the field.
            if "unknown field `secret`" not in error.message:
                raise
            message = "a secret entry needs release 0.14 on all members; finish the upgrade first"
            raise ValidationError(message, error.code, error=error.error) from error
        return answer.get("data") or {}


def _given(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def _own_type(value: Any) -> str:
    # In Python, a bool is also an int.
    return next((kind.__name__ for kind in (str, bool, int, float) if isinstance(value, kind)), "json")


def _exact(value: Any, value_type: Optional[str]) -> Any:
    """Returns what to send so that no integer turns into a float, unless that is the type."""
    if value_type == "float" or (wide := _wide_integer(value)) is None:
        return value
    if value_type == "str" and isinstance(value, int):
        return str(wide)
    raise _inexact(wide, "has more than 64 bits")


def _wide_integer(value: Any) -> Optional[int]:
    integers: list[int] = []
    # `requests` reports a value that is no JSON.
    with contextlib.suppress(TypeError, ValueError):
        json.loads(json.dumps(value), parse_int=lambda digits: integers.append(int(digits)))
    return next((integer for integer in integers if integer not in API_INTEGERS), None)


def _depends_on_type(value: Any) -> bool:
    """Returns whether this is a bool or an integer that only some types hold exactly."""
    return isinstance(value, bool) or (isinstance(value, int) and abs(value) > 2**sys.float_info.mant_dig)


def _type_to_keep(entry: dict[str, Any], value: Any) -> Optional[str]:
    if entry.get("value_type") == "float" and not (isinstance(value, bool) or _fits(value, "float")):
        raise _inexact(value, "has too many digits for the entry's type float")
    _for_entry(entry, value)
    return entry.get("value_type")


def _for_entry(entry: dict[str, Any], value: Any) -> Any:
    """Raises if a bool or a number would become a string. As such, `False` or `0` would be true."""
    value_type = entry.get("value_type")
    if value_type == "int" and isinstance(value, float) and value.is_integer():
        value = int(value)
    if (
        value_type
        and (value_type in ("bool", *NUMBER_TYPES) or isinstance(value, bool))
        and not _fits(value, value_type)
    ):
        message = (
            f"the entry {entry['key']!r} has the type {value_type}, which does not hold this value of the type "
            f"{type(value).__name__}; convert the value, or name the entry's new type with value_type"
        )
        raise ValidationError(message, 400, error="invalid_argument")
    return value


def _inexact(integer: int, why: str) -> ValidationError:
    message = f"the integer {integer:d} {why} and could be rounded; write it as a string"
    return ValidationError(message, 400, error="invalid_argument")


def _fits(value: Any, value_type: Optional[str]) -> bool:
    """Returns whether the type holds a value without loss."""
    if value_type == "json":
        return True
    # The registry converts the text, or rejects it.
    if isinstance(value, str):
        return value_type in NUMBER_TYPES
    # In Python, a bool is also an int.
    if isinstance(value, bool):
        return value_type == "bool"
    if isinstance(value, int) and value_type == "int":
        return -(2**63) <= value < 2**63
    if isinstance(value, (int, float)) and value_type == "float":
        return abs(value) <= sys.float_info.max and float(value) == value
    return False
