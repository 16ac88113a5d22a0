"""Counts the calls to a namespace during its rollout. A thread reports them, so that no call waits for the registry."""

import bisect
import contextlib
import itertools
import logging
import os
import threading
import time
from collections import Counter, deque
from typing import Callable, NamedTuple, Optional

from .._process import exits, handover
from .._process.forks import new_thread, note_new_view
from .._transport.failures import is_rejection
from .._views.feed import Json
from ..http import HttpClient
from .call import Call

log = logging.getLogger("kengerkit")

REPORT_PATH = "/api/upstream/rollout/calls"
#: These wait for the next report. The garbage collector may end a stream, and must take no lock.
ORDINARY_OUTCOMES = ("success", "redirect", "interrupted")
#: In seconds. A report has the number of these that a call has reached.
LATENCY_BOUNDS = [0.008 * 2 ** (index / 2) for index in range(30)]
#: Maximum number of kinds of calls in a report. More take several reports.
GROUPS_MAX = 256
#: Maximum number of calls that wait for a report. The oldest are dropped.
ENDED_MAX = 100_000
#: Minimum number of seconds between reports. The registry asks for more if many processes report.
REPORT_INTERVAL = 1.0
#: Seconds that all members get together. That outlasts an election.
REPORT_TIMEOUT = 5.0
#: Seconds without reports after a rejection, which usually means that the token may not report.
REJECTED_PAUSE = 30.0


class _Group(NamedTuple):
    """What a report says about a call."""

    step: int
    version: str
    method: str
    outcome: Optional[str] = None
    status: Optional[int] = None
    latency: int = 0
    rerouted: bool = False


class ViewState(NamedTuple):
    is_open: bool
    #: It still shows the reporter's rollout as active.
    has_rollout: bool


#: By process, token, namespace and rollout. A child keeps its parent's, so that it does not close their sockets.
_reporters: dict[tuple[int, Optional[str], str, int], "Reporter"] = {}


class Reporter:
    """The calls of this process in one rollout. Callers never wait for its thread."""

    def __init__(self, http: HttpClient, namespace: str, rollout_id: int, look: Callable[[], ViewState]) -> None:
        #: Asks the view of the latest call.
        self.look = look
        self._http = http
        self._namespace = namespace
        self._rollout_id = rollout_id
        self._pid = os.getpid()
        self._in_flight: dict[Call, tuple[_Group, float]] = {}
        self._ended: deque[_Group] = deque(maxlen=ENDED_MAX)
        #: The kinds of failures so far, by version, method and outcome.
        self._failures: set[tuple[str, str, str]] = set()
        self._interval = REPORT_INTERVAL
        self._is_exiting = False
        #: Each is set after the next report.
        self._flushes: deque[threading.Event] = deque()
        self._is_urgent = threading.Event()

    @classmethod
    def of(
        cls, http: HttpClient, namespace: str, rollout_id: int, look: Callable[[], ViewState]
    ) -> Optional["Reporter"]:
        """Returns the running reporter, or starts it. None if this process cannot run a thread."""
        key = os.getpid(), http._secret, namespace, rollout_id
        if known := _reporters.get(key):
            known.look = look
            return known
        if handover.forbids_threads():
            return None

        def run() -> None:
            try:
                reporter.run()
            finally:
                del _reporters[key]
                exits.forget(thread)

        reporter = cls(http, namespace, rollout_id, look)
        if (first := _reporters.setdefault(key, reporter)) is reporter:
            thread = new_thread("kengerkit-calls", run)
            # The interpreter may be exiting, or at its limit of threads.
            with contextlib.suppress(RuntimeError):
                thread.start()
                exits.await_at_exit(thread, reporter._stop, at_os_exit=True)
        return first

    @staticmethod
    def flush(http: HttpClient, namespace: str) -> None:
        for key, reporter in _reporters.copy().items():
            if key[:3] == (os.getpid(), http._secret, namespace):
                is_sent = threading.Event()
                reporter._flushes.append(is_sent)
                reporter._is_urgent.set()
                is_sent.wait(exits.EXIT_TIMEOUT)

    def _stop(self) -> None:
        """A process often exits because a call has failed, so its last report matters most."""
        self._is_exiting = True
        self._is_urgent.set()

    def begin(self, call: Call, step: int, version: str, method: str) -> None:
        self._in_flight[call] = _Group(step, version, method), time.monotonic()

    def end(self, call: Call, outcome: str, is_rerouted: bool) -> None:
        if begun := self._in_flight.pop(call, None):
            (step, version, method, *_), began_at = begun
            latency = _latency(call, began_at)
            self._ended.append(_Group(step, version, method, outcome, call.status, latency, is_rerouted))

            # A new kind of failure is reported immediately, because a pool may kill its worker as soon as the job ends.
            if outcome not in ORDINARY_OUTCOMES and (version, method, outcome) not in self._failures:
                self._failures.add((version, method, outcome))
                self._is_urgent.set()

    def run(self) -> None:
        process = os.urandom(16).hex()
        report: Json = {"ns": self._namespace, "rollout": self._rollout_id, "process": process}
        sequence = itertools.count(1)
        paused_for = 0.0
        # The first report connects, even if it has no call yet, so that one of a failure is quick.
        is_first = True

        # A pooled socket may belong to another thread's event loop. A new one needs a handshake, as a new view does.
        self._http = self._http._with_own_connections()
        note_new_view()
        # A greenlet survives a fork.
        while os.getpid() == self._pid:
            self._is_urgent.clear()
            flushes = [self._flushes.popleft() for _ in range(len(self._flushes))]
            view = self.look()
            is_ending = self._is_exiting or not view.is_open

            calls = self._take()
            for start in range(0, len(calls) or is_first, GROUPS_MAX):
                if view.has_rollout and paused_for <= 0:
                    paused_for = self._send(
                        report | {"seq": next(sequence), "calls": calls[start : start + GROUPS_MAX]}
                    )
            is_first = False
            for is_sent in flushes:
                is_sent.set()

            if is_ending or not view.has_rollout:
                self._http.session.close()
                return
            self._is_urgent.wait(self._interval)
            paused_for -= self._interval

    def _take(self) -> list[Json]:
        """The ended calls come first, so that one which ends meanwhile is not counted twice.

        Those in flight must be in the last report, because each report replaces them.
        """
        counts = Counter(self._ended.popleft() for _ in range(len(self._ended)))
        for call, (group, began_at) in self._in_flight.copy().items():
            counts[group._replace(status=call.status, latency=_latency(call, began_at))] += 1
        return [{**group._asdict(), "count": count} for group, count in counts.items()]

    def _send(self, report: Json) -> float:
        """Returns the seconds for which no further report is worth sending."""
        deadline = time.monotonic() + REPORT_TIMEOUT
        try:
            response = self._http.post(REPORT_PATH, report, repeatable=True, timeout=REPORT_TIMEOUT, deadline=deadline)
            self._interval = max(response["data"]["interval_seconds"], REPORT_INTERVAL)
        except Exception as error:
            level = logging.WARNING if is_rejection(error) else logging.DEBUG
            log.log(level, "the rollout of %r does not learn the outcomes of calls: %s", self._namespace, error)
            return REJECTED_PAUSE if is_rejection(error) else 0
        return 0


def _latency(call: Call, began_at: float) -> int:
    return bisect.bisect(LATENCY_BOUNDS, (call._head_at or time.monotonic()) - began_at)
