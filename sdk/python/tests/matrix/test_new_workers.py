"""Servers replace their workers while the registry is down."""

import os
import subprocess
import sys

import pytest
import requests
from conftest import LIMIT, SERVICES, TOKEN, free_port
from launcher import Cluster, eventually
from outages import OUTAGES, assert_new_workers_serve, saved, store

from kengerkit import KengerClient

GUNICORN = "gunicorn reader:wsgi --bind ADDRESS --workers 2 --max-requests 5"
# Its master may ping a worker that is exiting, and then waits for this timeout.
UVICORN = "uvicorn reader:asgi --port PORT --workers 2 --limit-max-requests 5 --timeout-worker-healthcheck 15"
UWSGI = (
    "uwsgi --module reader:wsgi --need-app --http-socket ADDRESS --add-header Connection:close --master --die-on-term "
    "--processes 2 --max-requests 5 --min-worker-lifetime 1"
)
SERVERS = {
    "gunicorn": (GUNICORN, "register reload"),
    "gunicorn without wait": (GUNICORN, "no-wait"),
    "gunicorn preload": (f"{GUNICORN} --preload", ""),
    "uvicorn": (UVICORN, ""),
    "uwsgi": (UWSGI, "register"),
    "uwsgi reloads": (UWSGI, "reload"),
    "uwsgi lazy": (f"{UWSGI} --lazy-apps", ""),
    "gunicorn gevent preload": (f"{GUNICORN} -k gevent --preload", ""),
}


@pytest.mark.parametrize("outage", OUTAGES)
@pytest.mark.parametrize("server", SERVERS)
def test_no_request_fails_and_each_uses_the_stored_state(tmp_path, server, outage):
    command, traits = SERVERS[server]
    with Cluster(tmp_path) as cluster:
        assert_new_workers_serve(cluster, command, outage, traits)


TRIO = """
import kengerkit, trio

async def read():
    print(kengerkit.KengerClient.from_env().config.watch("shop.").get("shop.port"))

trio.run(read)
"""


def test_a_read_in_the_loop_of_trio_falls_back(tmp_path, cache_folder):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        with KengerClient(cluster.api, TOKEN).config.watch("shop."):
            eventually(lambda: saved(cache_folder))
        cluster.kill_member(0)

        environment = {**os.environ, "KENGER_ENDPOINTS": cluster.apis[0], "KENGER_TOKEN": TOKEN}
        assert subprocess.check_output([sys.executable, "-c", TRIO], env=environment, timeout=LIMIT) == b"1\n"


HUNG_DISK = """
from gevent import monkey
monkey.patch_all()
import os, time, kengerkit

writes = []
kengerkit._views.cache_file.write = lambda *_: writes.append(1) or os.read(os.pipe()[0], 1)
view = kengerkit.KengerClient.from_env().config.watch().wait()
while not writes:
    time.sleep(0.01)
"""


def test_a_disk_that_hangs_stops_no_greenlet(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        environment = {**os.environ, "KENGER_ENDPOINTS": cluster.api, "KENGER_TOKEN": TOKEN}
        subprocess.run([sys.executable, "-c", HUNG_DISK], env=environment, timeout=LIMIT, check=True)


EVENTLET = """
import eventlet
eventlet.monkey_patch()
# As sentry_sdk does.
import gevent
import sys, reader
from eventlet import wsgi

wsgi.server(eventlet.listen(("127.0.0.1", int(sys.argv[1]))), reader.wsgi)
"""


def test_eventlet_serves_and_saves_although_gevent_is_imported(tmp_path, cache_folder):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1111)
        port = free_port()
        environment = {**os.environ, "KENGER_ENDPOINTS": cluster.api, "KENGER_TOKEN": TOKEN, "TRAITS": ""}
        cluster.spawn("server", sys.executable, "-c", EVENTLET, str(port), cwd=SERVICES, env=environment)

        def ask():
            return requests.get(f"http://127.0.0.1:{port}", timeout=5).json()[1:]

        eventually(ask, [1111, 1111], LIMIT)
        store(cluster, 2222)
        eventually(lambda: [b"2222" in path.read_bytes() for path in saved(cache_folder)], [True, True], LIMIT)
        assert [ask() for _ in range(10)] == [[2222, 2222]] * 10


GEVENT_FORK = """
from gevent import monkey
monkey.patch_all()
import os, threading, kengerkit

client = kengerkit.KengerClient.from_env()
changed = threading.Event()
client.config.watch("shop.", lambda update: update.values["shop.port"] == 2 and changed.set()).wait()
if not (child := os.fork()):
    client.config.set_or_update("shop.port", 2)
    os._exit(0 if changed.wait(30) else 1)
print(changed.wait(30), os.waitpid(child, 0)[1])
"""


def test_callbacks_run_on_both_sides_of_a_fork_under_gevent(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        environment = {**os.environ, "KENGER_ENDPOINTS": cluster.api, "KENGER_TOKEN": TOKEN}
        command = [sys.executable, "-c", GEVENT_FORK]
        assert subprocess.check_output(command, env=environment, timeout=LIMIT) == b"True 0\n"


GREQUESTS = """
from gevent import monkey
monkey.patch_all(thread=False, select=False)
import time, kengerkit

view = kengerkit.KengerClient.from_env().config.watch("shop.").wait()
print(view.get("shop.port"), flush=True)
while view.get("shop.port") == 1:
    time.sleep(0.01)
print(view.get("shop.port"), view.error)
"""


def test_a_view_works_if_gevent_has_patched_only_the_sockets(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        environment = {**os.environ, "KENGER_ENDPOINTS": f"{cluster.api},127.0.0.1:1", "KENGER_TOKEN": TOKEN}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        program = cluster.spawn("program", sys.executable, "-c", GREQUESTS, env=environment, **pipes)
        assert program.stdout.readline() == b"1\n"
        store(cluster, 2)
        assert program.communicate(timeout=LIMIT)[0] == b"2 None\n"
