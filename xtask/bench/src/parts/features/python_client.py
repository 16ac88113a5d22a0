"""Prints the CPU time of the Python SDK's operations as JSON, in microseconds.

The arguments are an endpoint, a token and a namespace.
"""

import json
import sys
import time
from collections.abc import Callable

import requests
from kengerkit import KengerClient

WINDOW_SECONDS = 0.5


def cpu_us(operation: Callable[[int], object]) -> float:
    operation(0)
    calls = 0
    before = time.process_time()
    end = time.monotonic() + WINDOW_SECONDS
    while time.monotonic() < end:
        calls += 1
        operation(calls)
    return (time.process_time() - before) / calls * 1e6


def measure(endpoint: str, token: str, namespace: str) -> dict[str, float]:
    client = KengerClient(endpoint, token)
    view = client.discover(namespace).wait()
    node = view.pick()
    updates = iter(view)
    next(updates)
    session = requests.Session()
    session.headers["Authorization"] = f"Bearer {token}"

    def change(number: int) -> None:
        body = {"ns": namespace, "host": node.host, "port": node.port, "weight": 3 + number % 2}
        session.post(f"{endpoint}/api/upstream/node/weight", json=body).raise_for_status()
        next(updates)
        view.pick()

    return {
        "pick": cpu_us(lambda _: view.pick()),
        "pick except a node": cpu_us(lambda _: view.pick(exclude=[node])),
        "a change and a pick": cpu_us(change),
        "a missing key": cpu_us(lambda _: client.config.get("missing")),
        "a new watch of a prefix": cpu_us(lambda _: client.config.watch("consul/s0/").wait().close()),
    }


if __name__ == "__main__":
    print(json.dumps(measure(*sys.argv[1:])))
