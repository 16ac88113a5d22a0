"""Ways in which a registry fails, and a service that must not notice."""

import contextlib
import json
import os
import signal
import sys
import time
from pathlib import Path

import requests
from conftest import LIMIT, SERVICES, TOKEN, free_port
from launcher import eventually

from kengerkit import KengerClient

#: The members that fail, and whether they are killed or frozen. Clients try the survivor last.
OUTAGES = {
    "killed": ([0, 1, 2], signal.SIGKILL),
    "frozen": ([0, 1, 2], signal.SIGSTOP),
    "two killed": ([0, 1], signal.SIGKILL),
    "two frozen": ([0, 1], signal.SIGSTOP),
}


@contextlib.contextmanager
def failing(cluster, indexes, signum):
    for index in indexes:
        if signum == signal.SIGKILL:
            cluster.kill_member(index)
        else:
            cluster.members[index].send_signal(signum)
    try:
        yield
    finally:
        for member in cluster.members.values():
            member.send_signal(signal.SIGCONT)
        cluster.start()


def store(cluster, port):
    """Makes `port` the value of `shop.port`, and the highest port of `payments`, on every member."""
    node = {"ns": "payments", "host": "127.0.0.1", "port": port, "ttl_seconds": 3600}
    eventually(lambda: cluster.call("upstream/node/register", node))
    eventually(lambda: cluster.ctl("config", "set", "shop.port", str(port), "--type=int") or True)
    for index in cluster.members:
        assert KengerClient(cluster.urls[index], TOKEN).config.get("shop.port") == port


def saved(directory):
    """Returns the files with a view's state."""
    return [path for path in directory.rglob("view-*") if not path.suffix]


def in_memory(cluster, token=TOKEN, urls=None):
    """Returns a function that lists the states which this token's watches have saved in /dev/shm.

    Their files are deleted with the cluster.
    """
    folder = Path(f"/dev/shm/kengerkit-{os.getuid()}")
    pattern = KengerClient(urls or cluster.urls, token)._cache.scope() + "*"
    cluster.callback(lambda: [path.unlink(missing_ok=True) for path in folder.glob(pattern)])
    return lambda: [path for path in folder.glob(pattern) if not path.suffix]


def assert_new_workers_serve(cluster, command, outage, traits=""):
    """`command` runs `services/reader.py`, and replaces its workers after a few requests."""
    address = f"127.0.0.1:{free_port()}"
    name, *arguments = command.replace("ADDRESS", address).replace("PORT", address.partition(":")[2]).split()
    program = [os.getenv("KENGER_TEST_UWSGI", name)] if name == "uwsgi" else [sys.executable, "-m", name]
    has_survivor = outage.startswith("two")
    # A worker that inherits no state can then only have it from the survivor.
    is_cache_off = has_survivor and name != "uwsgi" and "--preload" not in arguments
    environment = {
        "PYTHONPATH": os.pathsep.join(sys.path),
        "PYTHONPYCACHEPREFIX": str(cluster.directory.parent / "bytecode"),
        "HOME": str(cluster.directory),
        "TMPDIR": str(cluster.directory),
        "TRAITS": traits,
        "KENGER_ENDPOINTS": ",".join(cluster.urls),
        "KENGER_TOKEN": cluster.token("shop", "register", "--read-config=shop.", "--ttl=90d"),
        "KENGER_CACHE_DIR": "off" if is_cache_off and "no-wait" not in traits else "",
        "KENGER_REGISTRY_PORT": address.partition(":")[2],
    }

    def ask():
        response = requests.get(f"http://{address}", timeout=LIMIT)
        response.raise_for_status()
        return json.loads(response.text)

    def expect_new_workers(count, port):
        workers = set()

        def have_served():
            # uvicorn ends a worker up to 0.1 s after its last request, and drops a newly accepted connection.
            time.sleep(0.2 if name == "uvicorn" else 0)
            try:
                worker, *seen = ask()
            except OSError as error:
                raise AssertionError(f"a request has failed: {error}") from None
            assert seen == [port, port]
            workers.add(worker)
            return len(workers) > count

        eventually(have_served)

    store(cluster, 1111)
    configuration = in_memory(cluster, environment["KENGER_TOKEN"])
    server = cluster.spawn("server", *program, *arguments, cwd=SERVICES, env=environment)
    cluster.callback(lambda: print((cluster.directory / "server.log").read_text()))
    eventually(lambda: ask()[1:], [1111, 1111])

    # A master without threads keeps the first state, which its new workers must not return to.
    store(cluster, 2222)
    eventually(lambda: ask()[1:], [2222, 2222])
    if not environment["KENGER_CACHE_DIR"]:
        for files in configuration, lambda: saved(cluster.directory):
            eventually(lambda files=files: [b"2222" in path.read_bytes() for path in files()], [True])

    with failing(cluster, *OUTAGES[outage]):
        if "reload" in traits:
            server.send_signal(signal.SIGHUP)
        expect_new_workers(3, 2222)

    store(cluster, 3333)
    eventually(lambda: ask()[1:], [3333, 3333])
