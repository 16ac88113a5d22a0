"""A service for any server. It responds with its worker, a value of the configuration, and a port of `payments`."""

import json
import os

from kengerkit import KengerClient, ServiceRegistry

TRAITS = os.environ["TRAITS"].split()

client = KengerClient.from_env()
if "register" in TRAITS:
    ServiceRegistry(client, "shop", host="127.0.0.1").start()


def started(view):
    return view if "no-wait" in TRAITS else view.wait()


config = started(client.config.watch("shop."))
payments = started(client.discover("payments"))


def report():
    port = max((node.port for node in payments.nodes), default=None)
    return json.dumps([os.getpid(), config.get("shop.port", "default"), port]).encode()


def wsgi(_, start_response):
    body = report()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(scope, _, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": report()})
