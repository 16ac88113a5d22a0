"""How long a new view and its first reads wait, in seconds, derived from the waits that the manual promises.

While no member responds, this happens after the start of a view:

    LATE_AFTER      It loads the saved state, and asks all members for a stale one.
    PATIENCE        It falls back, if that request has ended in time.
    PATIENCE_MAX    It falls back in any case. Only a name lookup can have delayed the request.
    READ_MAX        A read that still has no state raises an error.
    BUDGET          The reads of further views no longer wait.
"""

from .._transport.race import HEAD_START
from ..http import CONNECT_TIMEOUT, PROBE_TIMEOUT

# The promises of docs/clients.md, "Waits and timeouts".

#: A new view falls back within this time. A failover takes up to 3 s.
FALLBACK_WITHIN = 5.0
#: The same if another view has just waited in vain. Otherwise, each view of each new worker would stall its server.
PATIENCE_IN_OUTAGE = 1.0
#: The reads of all views of a registry wait this long together. gunicorn kills a worker after 30 s.
READS_WITHIN = 12.0
#: A new worker waits this long for its views before it serves. So does a read in a master without threads.
POLL_TIMEOUT = 2.0

# Choices that no promise determines.

#: A wait ends this long before its promise, so that a busy machine keeps it too.
MARGIN = 0.5
#: The interval at which a thread checks whether the fallback is due.
FALLBACK_TICK = 0.05
#: The outage that one view has observed shortens the waits of other views and reads for this long.
OUTAGE_KNOWN_FOR = 30.0

# What follows from them.

#: The search for a fallback begins when the first member is late, as do the requests to the other members.
LATE_AFTER = HEAD_START
#: How long a view waits for the current state.
PATIENCE = FALLBACK_WITHIN - MARGIN

#: One member's time to send a stale state, which needs no leader, like a health check.
STALE_TIMEOUT = CONNECT_TIMEOUT + PROBE_TIMEOUT
#: Without a thread, the members are asked in turn, so connecting gets no extra time.
STALE_POLL_TIMEOUT = PROBE_TIMEOUT
#: The time of all members together. It ends within the patience.
STALE_ROUND_TIMEOUT = PATIENCE - LATE_AFTER - MARGIN
#: A round that ends this long after its deadline may have outlasted the patience, because it can begin a tick late.
#: Only a name lookup has no timeout, and can cause that.
OVERRUN_MIN = MARGIN - FALLBACK_TICK

#: The patience while the members may not even have been asked. It leaves the next view its short wait. A silent name
#: server delays each lookup by 5 s, and the first request with a pin needs two.
PATIENCE_MAX = READS_WITHIN - PATIENCE_IN_OUTAGE
#: What that adds to `PATIENCE`, counted from the first request for a stale state.
LOOKUP_ALLOWANCE = PATIENCE_MAX - LATE_AFTER - PATIENCE

#: The reads of one view outlast its patience, whose start and end are each noticed up to a tick late. So the next view
#: knows of the outage.
READ_MAX = PATIENCE_MAX + 2 * FALLBACK_TICK
#: How long the reads of all views wait in vain together. A read needs no other thread to end it, and so less margin.
BUDGET = READS_WITHIN - MARGIN / 2
#: One view takes this share of what is left, so that the next one can still find that the registry is back.
SHARE = READ_MAX / BUDGET
