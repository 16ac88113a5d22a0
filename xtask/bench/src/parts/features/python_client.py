"""Prints the CPU time of the Python SDK's operations as JSON, in microseconds.

The arguments are an endpoint, a token and a namespace.
"""

import json
import sys
import time
from collections.abc import Callable
from urllib.parse import urlsplit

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


def measure_calls(client: KengerClient, endpoint: str, admin: requests.Session) -> dict[str, float]:
    """Calls a member's health check during a rollout, so that each call is counted."""
    url = urlsplit(endpoint)
    node = {"ns": "called", "host": url.hostname, "port": url.port, "metadata": {"version": "v1"}}
    rollout = {"ns": "called", "to": "v2", "manual": True}
    admin.post(f"{endpoint}/api/upstream/node/register", json=node).raise_for_status()
    admin.post(f"{endpoint}/api/upstream/rollout/start", json=rollout).raise_for_status()

    direct = client.discover("called").wait().session()
    plain = requests.Session()
    bare = requests.Session()
    bare.trust_env = False
    return {
        "a call by the session": cpu_us(lambda _: direct.get("/healthz")),
        "a call by requests": cpu_us(lambda _: plain.get(f"{endpoint}/healthz")),
        "a call by requests without trust_env": cpu_us(lambda _: bare.get(f"{endpoint}/healthz")),
    }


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

    return measure_calls(client, endpoint, session) | {
        "pick": cpu_us(lambda _: view.pick()),
        "pick except a node": cpu_us(lambda _: view.pick(exclude=[node])),
        "a change and a pick": cpu_us(change),
        "a missing key": cpu_us(lambda _: client.config.get("missing")),
        "a new watch of a prefix": cpu_us(lambda _: client.config.watch("consul/s0/").wait().close()),
    }


if __name__ == "__main__":
    print(json.dumps(measure(*sys.argv[1:])))
