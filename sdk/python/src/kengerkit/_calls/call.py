"""One call to a node, and its outcome.

Gateways and the Rust SDK judge a response alike; `sdk/contract/discovery/outcomes.json` tests all three.
"""

import time
from types import TracebackType
from typing import Any, Callable, Optional

from .._transport.failures import has_not_connected, is_refusal, is_timeout
from .balancer import Node
from .unreachable import Unreachable

METHODS = frozenset(["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"])
#: With the value `failure`, an application reports a failure that its status hides.
OUTCOME_HEADER = "Kenger-Outcome"

#: Takes a call with its outcome, and whether the caller can turn to another node because this one has not seen it.
End = Callable[["Call", str, bool], None]
#: Takes a call with its method. Returns nothing if no rollout counts it.
Begin = Callable[["Call", str], Optional[End]]


class Call:
    """One call to `node`, which lasts for a `with` block.

    Set `response` to the response of requests, httpx, aiohttp or urllib. For another protocol, set `status` to 200,
    400 or 500. A call without either is no evidence that a new version works.
    """

    __slots__ = (
        "_begin",
        "_end",
        "_head_at",
        "_is_marked_failed",
        "_method",
        "_response",
        "_status",
        "_unreachable",
        "node",
    )

    def __init__(self, node: Node, method: str, begin: Optional[Begin], unreachable: Unreachable) -> None:
        self.node = node
        self._method = method.upper()
        self._begin = begin
        self._end: Optional[End] = None
        self._unreachable = unreachable
        self._response: Any = None
        self._status: Optional[int] = None
        self._is_marked_failed = False
        #: The latency of a stream ends here, because its reader sets the pace.
        self._head_at: Optional[float] = None

    @property
    def status(self) -> Optional[int]:
        return self._status

    @status.setter
    def status(self, status: int) -> None:
        if not isinstance(status, int) or not 100 <= status <= 999:
            raise ValueError(f"expected an HTTP status such as 200, not {status!r}")
        self._status = status

    @property
    def response(self) -> Any:
        return self._response

    @response.setter
    def response(self, response: Any) -> None:
        self._record_head(response)
        self._response = response

    def __enter__(self) -> "Call":
        if self._begin:
            self._end = self._begin(self, self._method if self._method in METHODS else "OTHER")
        return self

    def __exit__(self, _kind: object, error: Optional[BaseException], _traceback: Optional[TracebackType]) -> None:
        self._finish(error)

    def _record_head(self, response: Any) -> None:
        status = getattr(response, "status_code", None) or getattr(response, "status", None)
        if status is None or not hasattr(response, "headers"):
            raise TypeError(f"expected an HTTP response with a status and headers, not {type(response).__name__}")
        self.status = status
        values = (value for name, value in response.headers.items() if name.lower() == OUTCOME_HEADER.lower())
        self._is_marked_failed = any(part.strip().lower() == "failure" for value in values for part in value.split(","))

    def _begin_stream(self) -> bool:
        """Returns whether the outcome still depends on the body."""
        self._head_at = time.monotonic()
        self._unreachable.record_response(self.node)
        return self._end is not None and self._outcome(None) in ("success", "redirect")

    def _finish(self, error: Optional[BaseException]) -> None:
        """Only the first outcome counts."""
        is_rerouted = False
        if error is None or self._status is not None:
            self._unreachable.record_response(self.node)
        elif has_not_connected(error):
            self._unreachable.record_failure(self.node)
            # A caller that is cut off must count against both versions alike.
            is_rerouted = is_refusal(error) or self._unreachable.reaches_others()

        end, self._end = self._end, None
        if end:
            end(self, self._outcome(error), is_rerouted)

    def _outcome(self, error: Optional[BaseException]) -> str:
        """An error status decides, because `raise_for_status` only repeats it."""
        status = self._status
        if self._is_marked_failed:
            return "server_error"
        if status is not None and status >= 400:
            return "server_error" if status >= 500 else "client_error"

        is_redirect = status is not None and status >= 300 and status != 304
        if error is None:
            return "redirect" if is_redirect else "success"
        if not isinstance(error, Exception):
            # The caller has left, or a timeout of asyncio or gevent has cancelled it.
            return "abandoned" if status is None else "redirect" if is_redirect else "interrupted"
        return "no_response" if status is None else "stalled_body" if is_timeout(error) else "broken_body"
