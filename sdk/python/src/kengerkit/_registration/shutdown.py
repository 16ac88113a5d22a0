"""Drains and deregisters a node when the last process that serves it stops."""

import logging
import time

import requests

from .._process.servers import is_worker
from .heartbeats import Heartbeats
from .node import DEREGISTER_TIMEOUT
from .processes import State

log = logging.getLogger("kengerkit")

#: Seconds that an old worker of gunicorn continues to serve while the new workers start.
REPLACEMENT_TIMEOUT = 20.0
#: If a server stops, its workers get the signal within this time in seconds. Otherwise, only one of them stops.
STOP_WINDOW = 1.0
#: Seconds between two looks at the other workers meanwhile.
STOP_INTERVAL = 0.1
#: A drain that starts late still leaves this many seconds to the deregistration.
DEREGISTER_RESERVE = 1.0


def end_registration(heartbeats: Heartbeats, drain_timeout: float, end_at: float, exits: bool) -> None:
    """Ends the registration, unless another process serves the address.

    The program ends at `end_at` in any case. `exits` says that this process does not serve any more.
    """
    node = heartbeats.node
    # A process that could not look for an owner yet has sent no registration.
    if heartbeats.may_be_bystander and not node.is_registered:
        return
    if heartbeats.guard.objects and not heartbeats.is_first:
        return
    if heartbeats.ownership.is_bystander and heartbeats.ownership.has_other_owner():
        node.is_registered = False
        return

    heartbeats.processes.change(State.ENDS)
    if heartbeats.processes.others() if exits else not _is_last(heartbeats, drain_timeout):
        return
    if heartbeats.ownership.has_other_owner():
        log.info("%s stays registered, because another process serves it", heartbeats.address)
        return
    if exits and is_worker():
        # The server starts another worker, whose registration ends the mark. If it does not, the node expires.
        node.drain(0)
        return

    drain_timeout = max(min(drain_timeout, end_at - time.monotonic() - DEREGISTER_RESERVE), 0)
    deadline = time.monotonic() + drain_timeout
    must_wait = node.is_registered and not node.drain(drain_timeout)
    if State.SERVES in heartbeats.processes.others():
        return
    try:
        heartbeats.caller.call(heartbeats.hooks.deregister)
        node.is_registered = False
        log.info("%s is deregistered", heartbeats.address)
    except requests.RequestException:
        # Gateways will continue to send requests, so a wait would not help.
        must_wait = False
        raise
    finally:
        # Requests may be under way, even if the registry has removed the token.
        if must_wait:
            time.sleep(max(deadline - time.monotonic(), 0))


def _is_last(heartbeats: Heartbeats, drain_timeout: float) -> bool:
    """Waits until it is clear whether the whole service ends, and whether this process has to end the registration.

    If a server stops, all its workers serve until the first one of them has ended the registration.
    """
    started = next_step = time.monotonic()
    while True:
        heartbeats.follow_host()
        now = time.monotonic()
        others = heartbeats.processes.others()
        if State.SERVES in others:
            if now - started >= STOP_WINDOW:
                return False
        elif heartbeats.processes.is_being_replaced() and now - started < REPLACEMENT_TIMEOUT:
            pass
        elif heartbeats.processes.is_first():
            return True
        elif not others or now - started >= drain_timeout + DEREGISTER_TIMEOUT:
            # The parent has ended the registration, or another worker hangs.
            return False
        if heartbeats.is_first and now >= next_step:
            next_step = now + heartbeats.step()
        time.sleep(STOP_INTERVAL)
