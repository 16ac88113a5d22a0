"""Has three registrations and two watches. The argument says how it ends, when it gets SIGTERM or a line of input."""

import os
import signal
import sys

from kengerkit import KengerClient, ServiceRegistry

client = KengerClient.from_env()
views = [client.config.watch(on_change=id).wait(), client.discover("frozen").wait()]
registries = [ServiceRegistry(KengerClient.from_env(), f"frozen-{os.getpid()}-{number}") for number in range(3)]
for registry in registries:
    registry.start()


def app(_, start_response):
    start_response("200 OK", [])
    return [b"1"]


def end(method):
    for registry in registries:
        getattr(registry, method)()
    sys.exit()


if __name__ == "__main__":
    how = sys.argv[1]
    if how.startswith("handler-"):
        signal.signal(signal.SIGTERM, lambda *_: end(how.removeprefix("handler-")))
    print("started", flush=True)
    sys.stdin.readline()
    if how in ("stop", "deregister"):
        end(how)
