"""A child process that serves nothing is left alone, and one that serves or uses the SDK is not left out."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap

import pytest
from conftest import LIMIT, SERVICES, TOKEN, FakeRegistry, free_port
from launcher import Cluster
from outages import in_memory

PRELUDE = """
import gc, itertools, multiprocessing, os, signal, socket, subprocess, threading, time
from kengerkit import KengerClient, ServiceRegistry

client = KengerClient.from_env()
port = int(os.environ["PORT"])
key = f"child.{port}"
fork = multiprocessing.get_context("fork")

def in_child(target):
    child = fork.Process(target=target)
    child.start()
    child.join()
    assert child.exitcode == 0
"""


def run(url: str, *arguments: str) -> str:
    environment = {**os.environ, "KENGER_ENDPOINTS": url, "KENGER_TOKEN": TOKEN, "PORT": str(free_port())}
    command = [sys.executable, *arguments]
    with subprocess.Popen(
        command, cwd=SERVICES, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as program:
        try:
            output, _ = program.communicate(timeout=LIMIT)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
    assert program.returncode == 0
    return output


def run_code(url: str, code: str) -> str:
    return run(url, "-c", PRELUDE + textwrap.dedent(code)).strip()


@pytest.mark.parametrize("kind", ["pool", "executor", "process"])
@pytest.mark.parametrize("start", ["fork inherit", "fork import", "spawn import", "forkserver import"])
def test_a_helper_keeps_its_signals_and_makes_no_request(registry: FakeRegistry, kind: str, start: str) -> None:
    seen = json.loads(run(registry.url, "parent.py", kind, *start.split()))
    assert seen == {"has_own_signals": True, "blocked": [], "threads": 1, "has_connected": False}
    assert (registry.count("register"), registry.count("deregister")) == (1, 1)


@pytest.mark.parametrize(
    ("code", "registrations"),
    [
        ("with fork.Pool(1) as pool: pool.apply(exec, ['import parent'])", 0),
        ("from multiprocessing.pool import ThreadPool; ThreadPool(1).apply(exec, ['import parent'])", 1),
        ("in_child(lambda: __import__('parent'))", 1),
        ("in_child(ServiceRegistry(client, 'web', port, '127.0.0.1').start)", 1),
    ],
)
def test_without_a_registered_parent_only_a_pool_stays_out(
    registry: FakeRegistry, code: str, registrations: int
) -> None:
    run_code(registry.url, code)
    assert registry.count("register") == registrations


@pytest.mark.parametrize(
    "initializer", ["lambda: __import__('parent')", "ServiceRegistry(client, 'web', port, '127.0.0.1').start"]
)
def test_a_pool_terminates_a_worker_that_is_busy_in_c(registry: FakeRegistry, initializer: str) -> None:
    code = f"""
        ServiceRegistry(client, "web", port, "127.0.0.1").start()
        reader, writer = os.pipe()

        def compute():
            # No Python code runs after the write, and so no signal handler of Python.
            sum(itertools.chain(map(os.write, [writer], [b"."]), range(10**12)))

        with fork.Pool(1, {initializer}) as pool:
            [worker] = multiprocessing.active_children()
            pool.apply_async(compute)
            os.read(reader, 1)
        print(worker.exitcode)
    """
    assert int(run_code(registry.url, code)) == -signal.SIGTERM


def test_a_signal_right_after_the_fork_is_not_lost(registry: FakeRegistry) -> None:
    code = """
        ServiceRegistry(client, "web", port, "127.0.0.1").start()
        for _ in range(30):
            child = os.fork()
            if not child:
                time.sleep(10)
                os._exit(0)
            os.kill(child, signal.SIGTERM)
            assert os.waitpid(child, 0)[1] == signal.SIGTERM
        print(signal.pthread_sigmask(signal.SIG_BLOCK, []))
    """
    assert run_code(registry.url, code) == "set()"


def test_a_child_that_reuses_descriptor_numbers_keeps_its_files(cluster: Cluster) -> None:
    code = """
        service = ServiceRegistry(client, "web", port, "127.0.0.1", drain_timeout=0)
        service.start()
        watch = client.config.watch(key).wait()
        client.config.set(key, "old")

        def daemon():
            os.closerange(3, 64)
            files = [os.open("/dev/zero", os.O_RDONLY) for _ in range(3, 64)]
            client.config.set_or_update(key, "new")
            print(watch.get(key))
            service.stop()
            gc.collect()
            assert all(os.path.samestat(os.fstat(file), os.stat("/dev/zero")) for file in files)

        in_child(daemon)
    """
    assert run_code(cluster.urls[cluster.leader()], code) == "new"


@pytest.mark.parametrize(
    "child",
    [
        "in_child(task)",
        "with fork.Pool(1) as pool: pool.apply(task)",
        "os.wait() if os.fork() else task() or os._exit(0)",
    ],
)
def test_callbacks_continue_in_a_child_that_never_reads(cluster: Cluster, child: str) -> None:
    code = f"""
        changed = threading.Event()
        parent = os.getpid()
        client.config.watch(key, lambda update: update.values and os.getpid() != parent and changed.set()).wait()

        def task():
            client.config.set(key, "new")
            print(changed.wait({LIMIT / 3}), flush=True)

        subprocess.run("true", preexec_fn=lambda: print(threading.active_count(), flush=True))
        {child}
    """
    assert run_code(cluster.urls[0], code).split() == ["1", "True"]


def test_a_child_repeats_a_callback_that_the_fork_has_interrupted(cluster: Cluster) -> None:
    code = f"""
        parent = os.getpid()
        is_inside, is_done = threading.Event(), threading.Event()

        def apply(_):
            is_inside.set()
            time.sleep({LIMIT} if os.getpid() == parent else 0)
            is_done.set()

        client.config.watch(key, apply)
        is_inside.wait()
        in_child(lambda: print(is_done.wait({LIMIT / 3})))
    """
    assert run_code(cluster.urls[0], code) == "True"


def test_a_callback_that_forks_is_not_repeated(cluster: Cluster) -> None:
    code = """
        is_done = threading.Event()

        def apply(_):
            print("called", flush=True)
            in_child(lambda: watch.wait(allow_stale=False) and time.sleep(0.2))
            is_done.set()

        watch = client.config.watch(key, lambda update: update.values and apply(update)).wait()
        client.config.set(key, "new")
        is_done.wait()
    """
    assert run_code(cluster.urls[0], code) == "called"


def test_a_daemon_keeps_its_files_and_its_callbacks(cluster: Cluster) -> None:
    code = f"""
        changed = threading.Event()
        parent = os.getpid()
        client.config.watch(key, lambda update: update.values and os.getpid() != parent and changed.set()).wait()

        def daemon():
            os.closerange(3, 64)
            files = [os.open("/dev/zero", os.O_RDONLY) for _ in range(3, 64)]
            client.config.set(key, "new")
            print(changed.wait({LIMIT / 3}), all(os.path.samestat(os.fstat(it), os.stat("/dev/zero")) for it in files))

        in_child(daemon)
    """
    assert run_code(cluster.urls[0], code) == "True True"


def test_a_child_has_no_error_and_continues_an_iteration(cluster: Cluster) -> None:
    code = """
        watch = client.config.watch(key)
        updates = iter(watch)
        next(updates)
        in_child(lambda: print(watch.error, client.config.set(key, "new") and next(updates).values[key]))
    """
    assert run_code(cluster.urls[0], code) == "None new"


def test_wait_async_leaves_the_loop_of_a_child_free(cluster: Cluster) -> None:
    code = """
        import asyncio
        watch = client.config.watch(key).wait()
        client.config.set(key, "new")
        has_run = threading.Event()
        getaddrinfo = socket.getaddrinfo

        async def main():
            socket.getaddrinfo = lambda *arguments: has_run.wait() and getaddrinfo(*arguments)
            asyncio.get_running_loop().call_soon(has_run.set)
            await watch.wait_async()
            print(has_run.is_set(), watch.get(key))

        in_child(lambda: asyncio.run(main()))
    """
    assert run_code(cluster.urls[0], code) == "True new"


def test_a_child_keeps_the_inherited_state_if_its_token_is_revoked_or_its_view_closed(cluster: Cluster) -> None:
    code = f"""
        client.config.set(key, "inherited")
        shop = KengerClient(client.base_url, "{cluster.token("revoked-parent", "admin")}")
        watch = shop.config.watch(key).wait()
        in_child(lambda: watch.close() or print(watch.get(key)))

        client._http.post("/api/token/revoke", {{"name": "revoked-parent"}})
        # The wait ends while the view's thread is still logging the denial.
        import logging
        logging.getLogger("kengerkit").addFilter(lambda record: "reconnecting" in record.msg and time.sleep(1))
        in_child(lambda: print(watch.wait().get(key), type(watch.error).__name__))
    """
    assert run_code(cluster.urls[0], code).split() == ["inherited", "inherited", "AuthenticationError"]


@pytest.mark.parametrize("is_pinned", [False, True])
def test_our_threads_take_no_lock_of_an_import_or_of_tempfile(cluster, monkeypatch, is_pinned):
    """A fork would inherit such a lock, and wait for it for ever."""
    monkeypatch.delenv("KENGER_CACHE_DIR")
    monkeypatch.setenv("TMPDIR", str(cluster.directory))
    token = cluster.token("forks", "admin") if is_pinned else TOKEN
    in_memory(cluster, token, ["localhost:1", cluster.urls[0]])
    code = f"""
        import sys, tempfile
        used = set()

        def note(name):
            if threading.current_thread() is not threading.main_thread():
                used.add(name)

        gettempdir = tempfile.gettempdir
        tempfile.gettempdir = lambda: note("tempfile") or gettempdir()
        sys.addaudithook(lambda event, arguments: event == "import" and note(arguments[0]))

        client = KengerClient(["localhost:1", client.base_url], "{token}")
        with client.config.watch(key), client.discover("web"):
            service = ServiceRegistry(client, "web", port, "127.0.0.1", drain_timeout=0)
            service.start()
            service.stop()
        print(sorted(used))
    """
    assert run_code(cluster.urls[0], code) == "[]"


SLOW_OPENSSL = """
    import hashlib, ssl, kengerkit
    lock = threading.Lock()
    is_inside = threading.Event()
    wrap_socket = ssl.SSLContext.wrap_socket

    def slow_wrap_socket(*arguments, **options):
        with lock:
            is_inside.set()
            # Computes without the GIL, as OpenSSL does.
            hashlib.pbkdf2_hmac("sha256", b"", b"", {iterations})
        return wrap_socket(*arguments, **options)

    ssl.SSLContext.wrap_socket = slow_wrap_socket
    kengerkit._process.forks.DELAY_MAX = {delay_max}
    view = KengerClient(client.base_url, "{token}").config.watch(key)
    is_inside.wait()
    in_child(lambda: print(lock.locked()))
"""


def test_a_fork_waits_for_a_tls_handshake_of_our_threads(cluster):
    code = SLOW_OPENSSL.format(iterations=500_000, delay_max=LIMIT, token=cluster.token("handshake", "admin"))
    assert run_code(cluster.urls[0], code) == "False"


def test_a_fork_does_not_wait_for_ever(cluster):
    code = SLOW_OPENSSL.format(iterations=2**31 - 1, delay_max=0.1, token=cluster.token("hanging", "admin"))
    assert run_code(cluster.urls[0], code + "    os._exit(0)") == "True"


EARLY_FORK = """
    import sys, kengerkit
    kengerkit._process.forks.DELAY_MAX = kengerkit.http.CONNECT_TIMEOUT = kengerkit.http.PATIENCE_MIN = {limit}
    kengerkit._views.feed.IDLE_TIMEOUT = kengerkit._views.follower.STALE_TIMEOUT = {limit}
    silent = socket.create_server(("127.0.0.1", 0), backlog=0)
    # With a full backlog, no further connection is established, as with a machine that is off.
    filler = {is_off} and socket.create_connection(silent.getsockname())
    first = f"https://127.0.0.1:{{silent.getsockname()[1]}}"
    view = KengerClient([first, *{others}], "{token}").config.watch(key)
    {before}

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        threading.Timer(2, os.kill, [os.getpid(), signal.SIGTERM]).start()
        os.wait() if os.fork() else os._exit(0)
        time.sleep(10)
    except SystemExit:
        print("stopped", flush=True)
    os._exit(0)
"""


@pytest.mark.parametrize("first", ["off", "frozen"])
@pytest.mark.parametrize("case", ["after wait", "outage", "outage without a pin"])
def test_no_signal_is_lost_while_a_fork_waits_for_a_silent_member(cluster, first, case):
    token = TOKEN if "without" in case else cluster.token(f"{first}-{len(case)}", "admin")
    others, before = (cluster.urls, "view.wait()") if case == "after wait" else ([], "time.sleep(0.1)")
    code = EARLY_FORK.format(limit=LIMIT / 4, is_off=first == "off", others=others, token=token, before=before)
    assert run_code(cluster.urls[0], code) == "stopped"


def test_no_fork_waits_for_the_retries_of_an_older_view():
    code = f"""
        import kengerkit
        silent = socket.create_server(("127.0.0.1", 0))
        view = KengerClient(f"https://127.0.0.1:{{silent.getsockname()[1]}}").config.watch(key)
        time.sleep(kengerkit._process.forks.DELAY_MAX)

        kengerkit._process.forks.LOOK_INTERVAL = {10 * LIMIT}
        kengerkit._process.forks._ended_at = type("Forgetful", (dict,), {{"__setitem__": lambda *_: None}})()
        kengerkit._process.forks.log.disabled = True
        for _ in range(4):
            connection, _ = silent.accept()
            in_child(lambda: print("forked"))
        os._exit(0)
    """
    assert run_code("127.0.0.1:1", code).split() == ["forked"] * 4


def test_a_fork_waits_for_a_log_line_of_our_threads():
    code = f"""
        import logging, kengerkit
        kengerkit._process.forks.DELAY_MAX = {LIMIT}
        lock = threading.Lock()
        is_inside = threading.Event()

        class Slow(logging.Handler):
            def emit(self, _):
                with lock:
                    is_inside.set()
                    time.sleep(0.2)

        logging.getLogger().addHandler(Slow())
        view = client.config.watch(key)
        is_inside.wait()
        in_child(lambda: print(lock.locked()))
    """
    assert run_code(f"127.0.0.1:{free_port()}", code) == "False"


def test_a_fork_waits_until_a_thread_that_ends_is_gone(registry):
    code = f"""
        from kengerkit._process import forks
        forks.DELAY_MAX = {LIMIT}
        is_ending = threading.Event()
        local = threading.local()

        class Cleanup:
            def __del__(self):
                is_ending.set()
                time.sleep(0.2)
                print("cleaned up", flush=True)

        forks.new_thread("short", lambda: setattr(local, "value", Cleanup())).start()
        is_ending.wait()
        in_child(lambda: print("forked"))
    """
    assert run_code(registry.url, code) == "cleaned up\nforked"
