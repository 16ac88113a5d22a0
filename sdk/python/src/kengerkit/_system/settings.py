"""Reads environment variables by the same rules as `kenger run`."""

import math
import os
import re
from typing import Optional

BOM = "\ufeff"
UNIT_SECONDS = {
    **dict.fromkeys(("ns", "nsec", "nanos"), 1e-9),
    **dict.fromkeys(("us", "usec"), 1e-6),
    **dict.fromkeys(("ms", "msec", "millis"), 1e-3),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3_600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
}
#: The unit `M` is excluded: it could mean minutes or months.
DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)\s*(?!M(?![A-Za-z]))([A-Za-z]+)\s*")
#: An unescaped comma, also a full-width one, before `KEY=` or at the end. Quotes and `?` belong to JSON or a URL.
PAIR_SEPARATOR = re.compile(r'(?<!\\)[,\uff0c](?=[^,\uff0c="?]*=|$)')


def trim(text: str) -> str:
    """Drops the surrounding whitespace and the byte order mark that editors and `echo` add."""
    return text.strip().strip(BOM).strip()


def variable(name: str) -> Optional[str]:
    return trim(os.getenv(name, "")) or None


def seconds(name: str, default: float) -> float:
    """Reads a duration such as `60`, `60s` or `1m 30s` from a variable."""
    text = variable(name)
    if text is None:
        return default

    try:
        value = float(text)
    except ValueError:
        parts = [
            float(number) * UNIT_SECONDS.get(unit.lower(), math.nan) for number, unit in DURATION_PART.findall(text)
        ]
        value = math.nan if DURATION_PART.sub("", text) else sum(parts)
    if not 0 <= value < math.inf:
        raise ValueError(f"{name}: {text!r} is not a duration; use seconds or a unit, such as 10, 500ms, 10s or 5m")
    return int(value) if value.is_integer() else value


def pairs(name: str) -> dict[str, str]:
    """Reads `KEY=VALUE,KEY=VALUE` from a variable. `tags=a,b` is one pair."""
    found = {}
    for pair in filter(trim, PAIR_SEPARATOR.split(variable(name) or "")):
        key, _, value = map(trim, pair.partition("="))
        if key == "version":
            # The version decides which traffic the node gets, so it never absorbs what follows.
            value, *bare_keys = map(trim, re.split(r"(?<!\\),", value))
            if "=" in value and re.search("[ ;\uff1b&]", value):
                raise ValueError(f"{name}: {value!r} is not a single version; write several pairs as version=v2,team=a")
            found.update(dict.fromkeys(filter(None, bare_keys), ""))
        found[key] = value.replace("\\,", ",")
    return found
