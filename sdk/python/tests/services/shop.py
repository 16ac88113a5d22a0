"""A service for any server. It registers, discovers and watches, and responds with what its worker sees.

The words in TRAITS add what real applications do before and after they use the SDK.
"""

import os

TRAITS = os.environ["TRAITS"].split()
#: The processes in which the application's own post-fork hook has run.
hooked = []


def apply_traits(when):
    if f"gevent-{when}" in TRAITS:
        from gevent import monkey

        monkey.patch_all()
    if f"decorators-{when}" in TRAITS:
        import uwsgidecorators

        uwsgidecorators.postfork(lambda: hooked.append(os.getpid()))
    if f"hooks-{when}" in TRAITS:
        import uwsgi

        uwsgi.post_fork_hook = lambda: hooked.append(os.getpid())
        uwsgi.atexit = lambda: print("the application's exit hook", flush=True)


apply_traits("before")

# ruff: noqa: E402
import asyncio
import json
import multiprocessing
import sys
import time
from pathlib import Path

from urllib3.util.ssl_ import create_urllib3_context

from kengerkit import KengerClient, ServiceRegistry

POST_SECONDS = 0.1


def record(update):
    """Shows that a process is updated without any request."""
    Path(os.environ["TMPDIR"], f"{update.values[registry.namespace]}-{os.getpid()}").touch()


client = KengerClient.from_env()
registry = ServiceRegistry.from_env(client)
registry.start()
other = client.discover(f"{registry.namespace}-other").wait()
config = client.config.watch(registry.namespace, on_change=record).wait()

apply_traits("after")


def report():
    ports = [node.port for node in other.nodes]
    seen = {"ports": ports, "value": config.get(registry.namespace), "hooks": hooked.count(os.getpid())}
    return json.dumps({"pid": os.getpid(), **seen}).encode()


def wsgi(request, start_response):
    if request["REQUEST_METHOD"] == "POST":
        time.sleep(POST_SECONDS)
    if request["PATH_INFO"] == "/tls":
        create_urllib3_context()
    if request["PATH_INFO"] == "/fork":
        context = multiprocessing.get_context("fork")
        has_started = context.Event()
        child = context.Process(target=lambda: has_started.set() or time.sleep(600))
        child.start()
        # uWSGI's own handler can deadlock if the signal arrives inside fork().
        has_started.wait()
        child.terminate()
        child.join()

    body = report()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(scope, receive, send):
    if scope["type"] != "http":
        raise NotImplementedError
    if scope["method"] == "POST":
        await sys.modules.get("trio", asyncio).sleep(POST_SECONDS)

    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": report()})
