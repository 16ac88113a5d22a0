"""Discovery and configuration watches with three real members."""

import asyncio
import contextlib
import gc
import os
import queue
import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest
import requests
from conftest import LIMIT, TOKEN
from launcher import wait_until

from kengerkit import AuthenticationError, KengerClient, KengerKitError, NoNodeError, TrustError, ValidationError

pytestmark = pytest.mark.xdist_group("discovery")


def connect(cluster, token=TOKEN, **options):
    return KengerClient(cluster.urls, token, LIMIT, **options)


def change_node(cluster, action, ns, port, **fields):
    body = {"ns": ns, "host": "127.0.0.1", "port": port, **fields}
    return connect(cluster)._http.post(f"/api/upstream/node/{action}", body, repeatable=True)["data"]


def register(cluster, ns, port, version="v1", ttl_seconds=600):
    change_node(cluster, "register", ns, port, metadata={"version": version}, ttl_seconds=ttl_seconds)


def picked(view):
    """Returns the ports of so many picks that no node with a tenth of them is missed."""
    try:
        return {view.pick().port for _ in range(500)}
    except NoNodeError:
        return set()


def expect(view, *ports):
    wait_until(f"the view picks {ports}", lambda: picked(view) == set(ports))


def test_picks_follow_the_registry(cluster):
    with connect(cluster).discover("shop") as view:
        with pytest.raises(NoNodeError, match="does not exist"):
            view.pick()
        register(cluster, "other", 9)
        register(cluster, "shop", 1)
        register(cluster, "shop", 2, "v2")
        expect(view, 1, 2)

        cluster.ctl("split", "set", "shop", "v2=100")
        expect(view, 2)
        with pytest.raises(NoNodeError, match="on standby"):
            view.pick(exclude=[view.pick()])
        cluster.ctl("split", "set", "shop", "v1=90", "v2=10")
        expect(view, 1, 2)

        assert change_node(cluster, "drain", "shop", 1, wait="30s")["drained"], "a drain does not wait for a view"
        expect(view, 2)
        change_node(cluster, "deregister", "shop", 2)
        expect(view, 1)
        change_node(cluster, "deregister", "shop", 1)
        expect(view)
        wait_until("the view is connected", lambda: view.error is None)


def test_an_offline_node_is_not_picked(cluster):
    register(cluster, "quiet", 1)
    register(cluster, "quiet", 2, ttl_seconds=3)
    with connect(cluster).discover("quiet") as view:
        expect(view, 1)
        assert [node.is_online for node in view.nodes] == [True, False]


def test_a_pinned_token_with_read_grants_is_enough(cluster):
    register(cluster, "payments", 1)
    token = cluster.token("cart", "register", "--ns=cart", "--read-ns=payments", "--read-config=cart.")
    client = connect(cluster, token)
    connect(cluster).config.set("cart.limit", 1, "int")
    connect(cluster).config.set("private", "text")

    with client.config.watch() as config:
        assert config.values == {"cart.limit": 1}
    with pytest.raises(KengerKitError) as raised, client.discover("shop"):
        pass
    assert raised.value.code == 403
    with pytest.raises(TrustError), connect(cluster, token, pin="0" * 64).discover("payments"):
        pass

    with client.discover("payments") as view:
        register(cluster, "payments", 2)
        expect(view, 1, 2)
        cluster.ctl("token", "revoke", "cart")
        wait_until("the token is rejected", lambda: isinstance(view.error, AuthenticationError))
        assert picked(view) == {1, 2}


def test_a_rejected_request_ends_the_wait(cluster):
    with pytest.raises(AuthenticationError), contextlib.closing(connect(cluster, "wrong").config.watch()) as watch:
        next(iter(watch))
    with pytest.raises(ValidationError), connect(cluster).discover("no/name"):
        pass


def test_configuration_reaches_iterators_and_callbacks(cluster):
    config = connect(cluster).config
    config.set("app.a", 1, "int")
    called = queue.Queue()

    def fail_after_noting(update):
        called.put(update)
        raise ValueError("a failing callback must not end the watch")

    with config.watch("app.", fail_after_noting) as watch:
        updates = iter(watch)
        assert next(updates) == called.get(timeout=LIMIT) == ({"app.a": 1}, {"app.a"})
        config.set("elsewhere", "text")
        config.update_by_key("app.a", True, "bool")
        assert next(updates) == called.get(timeout=LIMIT) == ({"app.a": True}, {"app.a"})
        assert watch.get("app.a") is True

        config.set("app.b", {"c": [1]}, "json")
        config.delete_by_key("app.a")
        wait_until("the key is deleted", lambda: watch.get("app.a", "gone") == "gone")
        assert next(updates) == ({"app.b": {"c": [1]}}, {"app.a", "app.b"})
    assert list(updates) == []


def test_asyncio(cluster):
    async def main():
        seen = []
        async with connect(cluster).discover("aio") as view:
            async for nodes in view:
                seen.append([node.port for node in nodes])
                # These run only if the iteration leaves the loop free.
                if nodes:
                    asyncio.get_running_loop().call_soon(view.close)
                else:
                    asyncio.get_running_loop().call_soon(register, cluster, "aio", 1)
        return seen

    assert asyncio.run(asyncio.wait_for(main(), LIMIT)) == [[], [1]]


def test_an_abandoned_view_ends_its_threads(cluster):
    before = set(threading.enumerate())
    connect(cluster).discover("abandoned").wait()
    threads = set(threading.enumerate()) - before
    assert threads
    gc.collect()
    register(cluster, "abandoned", 1)
    wait_until("all have ended", lambda: not any(thread.is_alive() for thread in threads), LIMIT)


@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_each_gunicorn_worker_follows_the_feed(cluster, serve, options):
    namespace = f"workers{len(options)}"
    register(cluster, namespace, 1)
    arguments = ["gunicorn", "caller:app", "--bind=127.0.0.1:PORT", "--workers=2", *options]
    service = serve(",".join(cluster.urls), arguments, namespace=namespace)
    register(cluster, namespace, 2)
    current = set()

    def ask():
        worker, port = requests.get(f"http://127.0.0.1:{service.port}/pick", timeout=LIMIT).text.split()
        if port == "2":
            current.add(worker)
        return len(current) == 2

    wait_until("both workers pick the new node", ask)


FORKING = """
import os, sys
from kengerkit import KengerClient

client = KengerClient.from_env()
watch = client.config.watch("fork.").wait()
child = os.fork()
if not child:
    client.config.set_or_update("fork.child", os.getpid(), "int")
next(update for update in watch if update.values.get("fork.child") == (child or os.getpid()))
if child:
    assert os.waitpid(child, 0)[1] == 0
    client.config.set_or_update("fork.child", 0, "int")
    next(update for update in watch if update.values["fork.child"] == 0)
"""


def test_a_forked_process_leaves_the_tls_stream_to_its_parent(cluster):
    token = cluster.token("forking", "admin")
    environment = {**os.environ, "KENGER_ENDPOINTS": ",".join(cluster.urls), "KENGER_TOKEN": token}
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT)
    assert (result.returncode, result.stderr) == (0, "")


def test_the_examples_of_the_manual_run(cluster):
    # Any HTTP server can stand for the service.
    cluster.ctl("node", "register", "payments", cluster.api, "--ttl", "10m")
    page = (Path(__file__).parents[3] / "docs/discovery.md").read_text(encoding="utf-8")
    examples = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    environment = {**os.environ, "KENGER_ENDPOINTS": ",".join(cluster.urls), "KENGER_TOKEN": TOKEN}
    command = [sys.executable, "-c", "\n".join(examples)]
    output = subprocess.check_output(command, env=environment, text=True, timeout=LIMIT)
    assert f"http://{cluster.api}/charge 401" in output


def test_views_outlive_the_leader_and_the_whole_registry(cluster):
    register(cluster, "outage", 1)
    connect(cluster).config.set("outage", "before")
    leader = cluster.leader()
    client = KengerClient([cluster.urls[leader], *cluster.urls], TOKEN)
    lists = []

    with client.discover("outage", lists.append) as view, client.config.watch("outage") as config:
        cluster.kill_member(leader)
        wait_until("there is another leader", lambda: cluster.leader() != leader)
        register(cluster, "outage", 2)
        expect(view, 1, 2)

        for index in list(cluster.members):
            cluster.kill_member(index)
        for watch in (view, config):
            wait_until("no member is left", lambda watch=watch: isinstance(watch.error, requests.ConnectionError))
        assert picked(view) == {1, 2}
        assert config.values == {"outage": "before"}

        cluster.start()
        register(cluster, "outage", 3)
        connect(cluster).config.update_by_key("outage", "after")
        expect(view, 1, 2, 3)
        wait_until("the new value arrives", lambda: config.get("outage") == "after")
        wait_until("the callback has run", lambda: len(lists[-1]) == 3)
        wait_until("the view is connected", lambda: view.error is None)
    assert [len(nodes) for nodes in lists] == [1, 2, 3]
