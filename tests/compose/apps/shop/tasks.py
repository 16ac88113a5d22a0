"""Each version adds a kind of task, and still knows the earlier kinds."""

import os
from contextlib import suppress
from queue import Empty

from celery import Celery
from kombu.transport.redis import Channel

app = Celery(broker="redis://queue")
# A task that the worker has fetched during its shutdown is delivered again.
app.conf.update(task_acks_late=True, broker_transport_options={"visibility_timeout": 10})


def close(channel, original=Channel.close):
    """Unlike current releases, Debian 12's kombu drops the task that a pending BRPOP fetches during the shutdown."""
    if channel._in_poll:
        with suppress(Empty):
            channel._brpop_read()
    original(channel)


Channel.close = close


def store(text):
    from shop.models import Note

    Note.objects.create(text=text)


for name in {"v1", os.environ["NAME"]}:
    app.task(name=f"store-{name}")(store)
