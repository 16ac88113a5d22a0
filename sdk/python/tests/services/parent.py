"""An application that uses the SDK at its top level, and starts children that serve nothing.

Its arguments are the kind of child, the start method, and how the child comes to run the top level.
"""

import importlib
import json
import multiprocessing
import os
import signal
import sys
import threading
from concurrent.futures import ProcessPoolExecutor
from typing import Any

from kengerkit import KengerClient, ServiceRegistry

#: The processes that have opened a connection.
connecting: set[int] = set()
sys.addaudithook(lambda event, _: connecting.add(os.getpid()) if event == "socket.connect" else None)

client = KengerClient.from_env()
ServiceRegistry(client, "web", int(os.environ["PORT"]), "127.0.0.1").start()
view = client.discover("other")


def inspect() -> dict[str, Any]:
    if sys.argv[3] == "import":
        importlib.import_module("parent")
    return {
        "has_own_signals": importlib.import_module("_signal").getsignal(signal.SIGTERM) == signal.SIG_DFL,
        "blocked": list(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
        "threads": threading.active_count(),
        "has_connected": os.getpid() in connecting,
    }


def report_and_wait(results: Any) -> None:
    results.put(inspect())
    signal.pause()


def run_child(kind: str, context: Any) -> Any:
    if kind == "pool":
        with context.Pool(2) as pool:
            return pool.apply(inspect)
    if kind == "executor":
        with ProcessPoolExecutor(1, context) as executor:
            return executor.submit(inspect).result()

    results = context.SimpleQueue()
    context.Process(target=report_and_wait, args=[results], daemon=True).start()
    return results.get()


if __name__ == "__main__":
    print(json.dumps(run_child(sys.argv[1], multiprocessing.get_context(sys.argv[2]))))
