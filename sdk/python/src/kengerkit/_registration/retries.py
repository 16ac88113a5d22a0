"""When a failed registration or heartbeat is retried, and which failures are logged."""

import logging
import random
import time
from typing import Optional

from ..exceptions import AuthenticationError, KengerKitError, NotFoundError
from .node import is_temporary

log = logging.getLogger("kengerkit")

#: The shortest time in seconds between heartbeats, and after the first failure. It doubles with each failure in a row.
WAIT_MIN = 0.2
DOUBLINGS_MAX = 10
#: Seconds after which a failure that lasts is logged again.
REMINDER_INTERVAL = 300.0


class Retries:
    def __init__(self) -> None:
        self.last_error: Optional[Exception] = None
        self._failures = 0
        self._logged_causes: set[object] = set()
        self._remind_at = 0.0

    def succeed(self, address: str) -> None:
        if self._failures:
            # A warning, so that every log that shows an outage also shows its end.
            log.warning("the registry confirms %s again", address)
        self._failures = 0
        self._remind_at = 0

    def fail(self, address: str, error: Exception, wait_max: float) -> float:
        """Returns the seconds before the next attempt."""
        self._failures += 1
        self.last_error = error
        if self._failures == 1 and isinstance(error, NotFoundError):
            log.warning("the registry does not know %s any more, registering it again", address)
            return 0

        if time.monotonic() >= self._remind_at:
            self._logged_causes.clear()
            self._remind_at = time.monotonic() + REMINDER_INTERVAL
        if _cause(error) not in self._logged_causes:
            self._logged_causes.add(_cause(error))
            log.warning("the registry did not confirm %s, trying again: %s", address, error)

        wait = WAIT_MIN * 2 ** min(self._failures, DOUBLINGS_MAX)
        return min(wait, wait_max) * random.uniform(0.5, 1)


def _cause(error: Exception) -> object:
    """Classifies an error. Most messages vary with each attempt, but only they tell why a token is rejected."""
    if is_temporary(error):
        # The members of one outage fail in different ways.
        return None
    if isinstance(error, AuthenticationError):
        return error.message
    return (error.code, error.error) if isinstance(error, KengerKitError) else type(error)
