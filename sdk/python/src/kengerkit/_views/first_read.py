"""How long reads wait for a view's first state."""

import time
from collections.abc import Hashable

from .waits import BUDGET, OUTAGE_KNOWN_FOR, SHARE

#: Seconds from the first wait in vain until the budget is full again.
REFILL_AFTER = OUTAGE_KNOWN_FOR

#: The seconds that are left for each registry, and when they are refilled.
_budgets: dict[Hashable, tuple[float, float]] = {}


class FirstRead:
    """The one wait that all reads of a view share. It begins with the first of them."""

    def __init__(self, registry: Hashable) -> None:
        self.is_over = False
        self._registry = registry
        self._began_at = time.monotonic()
        self._budget, _ = _budget_of(registry)

    def seconds_left(self) -> float:
        return self._began_at + SHARE * self._budget - time.monotonic()

    def end(self, is_vain: bool) -> None:
        """Only a wait in vain uses up the budget. Waits that overlap count once."""
        self.is_over = True
        if is_vain:
            left, refill_at = _budget_of(self._registry)
            waited = time.monotonic() - self._began_at
            _budgets[self._registry] = max(min(left, self._budget - waited), 0), refill_at


def refill_budget(registry: Hashable) -> None:
    _budgets.pop(registry, None)


def _budget_of(registry: Hashable) -> tuple[float, float]:
    now = time.monotonic()
    left, refill_at = _budgets.get(registry, (0, now))
    # A test may have moved the clock.
    return (left, refill_at) if 0 < refill_at - now <= REFILL_AFTER else (BUDGET, now + REFILL_AFTER)
