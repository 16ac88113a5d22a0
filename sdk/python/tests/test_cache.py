"""The files in which views save their state."""

import contextlib
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import threading
import time

import pytest
from conftest import LIMIT, TOKEN, error
from launcher import Cluster, eventually
from outages import in_memory, saved, store

from kengerkit import AuthenticationError, KengerClient, KengerKitError
from kengerkit._views import cache_file
from kengerkit._views import saver as _saver
from kengerkit._views.cache import Cache
from kengerkit._views.snapshot import Snapshot, Source, Subject

DAY = 86_400
STORED = {"shop.port": 1}
NUMBERS = Subject("numbers", "numbers", None, iter, list)
SCRIPT = "from kengerkit import KengerClient; print(KengerClient.from_env().config.watch('shop.').wait().values)"
NODES = "print(kengerkit.KengerClient.from_env().discover('payments').wait().pick().port)"


@pytest.fixture
def member(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        yield cluster


def run_script(urls, token=TOKEN, script=SCRIPT, **options):
    """Runs a program that exits as soon as it has the state."""
    env = {**os.environ, "KENGER_ENDPOINTS": ",".join(urls), "KENGER_TOKEN": token}
    command = [
        sys.executable,
        "-B",
        "-c",
        f"import kengerkit; kengerkit._process.exits.EXIT_TIMEOUT = {LIMIT}; {script}",
    ]
    result = subprocess.run(command, env=env, capture_output=True, text=True, timeout=LIMIT, check=True, **options)
    return result.stdout + result.stderr


def fallback(urls, token=TOKEN, prefix="shop.", **options):
    """Returns the values with which a view starts while the registry is down, or None."""
    view = KengerClient(urls, token, **options).config.watch(prefix)
    with contextlib.closing(view), contextlib.suppress(TimeoutError):
        return view.wait(0).values
    return None


def test_a_file_is_private_and_serves_only_the_same_registry_credentials_and_subject(member, cache_folder):
    member.ctl("config", "set", "wiki.password", "hunter2")
    urls = [*member.urls, "http://127.0.0.1:1"]
    assert run_script(urls, umask=0) == f"{STORED}\n"
    member.kill_member(0)

    (file,) = saved(cache_folder)
    assert [path.stat().st_mode & 0o777 for path in (cache_folder, file)] == [0o700, 0o600]
    assert "hunter2" not in file.read_text()
    assert TOKEN not in file.read_text()

    assert fallback(urls) == fallback(urls[::-1]) == STORED
    assert fallback(urls[1:]) is None
    assert fallback(urls, "another") is None
    assert fallback(urls, pin="0" * 64) is None
    assert fallback(urls, prefix="shop") is None
    assert fallback(urls, cache_dir="off") is None


def test_a_running_view_saves_its_state_again_if_the_folder_is_removed(member, cache_folder, monkeypatch):
    monkeypatch.setattr(_saver, "LOOK_INTERVAL", 0.05)
    with KengerClient(member.urls, TOKEN, LIMIT).config.watch("shop.") as view:
        member.kill_member(0)
        eventually(lambda: view.error is not None)
        # The first removal may precede the last write before the outage.
        for _ in range(3):
            eventually(lambda: len(saved(cache_folder)), 1)
            shutil.rmtree(cache_folder, ignore_errors=True)
        eventually(lambda: fallback(member.urls), STORED)


def test_a_callback_gets_the_saved_state_early_if_the_program_does_not_wait(member, monkeypatch):
    run_script(member.urls)
    member.kill_member(0)
    monkeypatch.setattr("kengerkit._views.fallback.PATIENCE", 10 * LIMIT)
    updates = []
    with contextlib.closing(KengerClient(member.urls, TOKEN).config.watch("shop.", updates.append)):
        eventually(lambda: updates, [(STORED, set(STORED))], LIMIT)


def test_a_master_without_threads_saves_a_view_that_it_closes(member, monkeypatch):
    monkeypatch.setattr("kengerkit._process.handover.forbids_threads", lambda: True)
    config = KengerClient(member.urls, TOKEN).config
    config.watch("shop.").wait().close()
    member.kill_member(0)

    updates = []
    config.watch("shop.", updates.append).close()
    assert updates == [(STORED, set(STORED))]


def test_a_saved_namespace_has_all_fields_and_the_split(member, cache_folder):
    node = {"ns": "payments", "port": 2, "zone": "a", "metadata": {"version": "v2", "team": "支付"}}
    member.call("upstream/node/register", {**node, "host": "127.0.0.2", "weight": 7, "ttl_seconds": 600})
    member.ctl("split", "set", "payments", "v2=100")
    client = KengerClient(member.urls, TOKEN)
    with client.discover("payments") as live:
        eventually(lambda: saved(cache_folder))
    member.kill_member(0)

    with contextlib.closing(client.discover("payments")) as view:
        assert view.wait(0).nodes == live.nodes
        assert {view.pick().port for _ in range(100)} == {2}
        assert view.error


def test_a_corrupt_foreign_or_old_file_is_ignored_and_replaced(member, cache_folder, tmp_path):
    run_script(member.urls, member.token("other", "admin"))
    (foreign,) = saved(cache_folder)
    run_script(member.urls)
    (file,) = set(saved(cache_folder)) - {foreign}
    good = shutil.copy(file, tmp_path / "good")
    content = file.read_bytes()
    member.kill_member(0)

    def age(seconds):
        os.utime(file, (time.time() - seconds,) * 2)

    damages = {
        "empty": lambda: file.write_bytes(b""),
        "zeros": lambda: file.write_bytes(bytes(len(content))),
        "truncated": lambda: file.write_bytes(content[:-3]),
        "only the header": lambda: file.write_bytes(content.splitlines(True)[0]),
        "of another token": lambda: shutil.copy(foreign, file),
        "readable by others": lambda: file.chmod(0o644),
        "a link": lambda: file.unlink() or file.symlink_to(good),
        "a pipe": lambda: file.unlink() or os.mkfifo(file, 0o600),
        "over a day old": lambda: age(DAY + 60),
        "from the future": lambda: age(-2 * DAY),
        "edited": lambda: file.write_bytes(content.replace(b'"1"', b'"2"')),
    }
    for name, damage in damages.items():
        file.unlink()
        shutil.copy(good, file)
        age(DAY - 600)
        assert fallback(member.urls) == STORED
        damage()
        assert fallback(member.urls) is None, name

    os.utime(foreign, (0, 0))
    member.start()
    run_script(member.urls)
    member.kill_member(0)
    assert fallback(member.urls) == STORED
    assert saved(cache_folder) == [file]


def test_a_state_that_does_not_change_stays_fresh_without_a_write(member, cache_folder):
    with KengerClient(member.urls, TOKEN).config.watch("shop."):
        (file,) = eventually(lambda: saved(cache_folder))
        content = file.read_bytes()
        store_time = time.time()
        member.ctl("ns", "add", "unrelated")
        eventually(lambda: file.stat().st_mtime > store_time + 1)
        assert file.read_bytes() == content


@pytest.mark.parametrize("is_running", [False, True])
def test_a_rejected_token_deletes_the_file(member, cache_folder, is_running):
    token = member.token("shop", "admin")
    run_script(member.urls, token)
    assert saved(cache_folder)
    config = KengerClient(member.urls, token).config

    with config.watch("shop.") if is_running else contextlib.nullcontext():
        member.ctl("token", "revoke", "shop")
        if is_running:
            eventually(lambda: saved(cache_folder), [])

    with contextlib.closing(config.watch("shop.")) as view:
        with pytest.raises(AuthenticationError):
            view.wait()
        with pytest.raises(AuthenticationError):
            view.get("shop.port")
    assert saved(cache_folder) == []


@pytest.mark.parametrize(
    "response", [(403, b"Forbidden"), (404, b"no route"), (502, b"Bad Gateway"), error(429, "too_many_requests")]
)
def test_the_error_of_a_proxy_is_an_outage(member, registry, response):
    urls = [*member.urls, registry.url]
    run_script(urls)
    member.kill_member(0)
    registry.answers["watch"] = response

    with contextlib.closing(KengerClient(urls, TOKEN).config.watch("shop.")) as view:
        eventually(lambda: isinstance(view.error, KengerKitError))
        assert view.wait(0).values == STORED


def test_a_disk_that_takes_no_file_causes_one_warning(member, cache_folder, monkeypatch):
    run_script(member.urls)
    store(member, 2)
    full = run_script(member.urls, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (50, 50)))

    cache_folder.chmod(0o777)
    shared = run_script(member.urls)
    cache_folder.chmod(0o700)
    with monkeypatch.context() as patch:
        patch.setenv("KENGER_CACHE_DIR", str(saved(cache_folder)[0]))
        no_folder = run_script(member.urls)

    for output in (full, shared, no_folder):
        values, warning = output.splitlines()
        assert values == "{'shop.port': 2}"
        assert warning.startswith("cannot save the configuration")
    member.kill_member(0)
    assert fallback(member.urls) == STORED
    assert not list(cache_folder.glob("*.new"))


READ_ONLY = """
import os, tempfile
tempfile._candidate_tempdir_list = lambda: [os.getcwd()]
from kengerkit import KengerClient, ServiceRegistry
{before}
for _ in range(2):
    client = KengerClient.from_env()
    print(client.discover("payments").wait().pick().port)
ServiceRegistry(client, "web", 1, "127.0.0.1", drain_timeout=0).start()
"""


@pytest.mark.parametrize("before", ["", "tempfile.gettempdir(); os.chdir('/')"])
def test_without_a_temporary_directory_only_the_workers_table_is_in_the_working_directory(member, tmp_path, before):
    (directory := tmp_path / "app").mkdir()
    env = {**os.environ, "KENGER_ENDPOINTS": member.api, "KENGER_TOKEN": TOKEN, "KENGER_CACHE_DIR": ""}
    command = [sys.executable, "-c", READ_ONLY.format(before=before)]
    result = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=LIMIT)

    assert result.stdout == "1\n" * 2
    (warning,) = result.stderr.splitlines()
    assert "no temporary directory is writable" in warning
    (table,) = directory.glob("kengerkit-*/*")
    assert '"left"' in table.read_text()


def test_a_working_directory_that_is_the_temporary_one_gets_the_state(member, tmp_path, monkeypatch):
    monkeypatch.setenv("KENGER_CACHE_DIR", "")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    assert run_script(member.urls, script=NODES, cwd=tmp_path) == "1\n"
    assert saved(tmp_path)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """Default settings, with the temporary directory and systemd's cache directory below the result."""
    monkeypatch.delenv("KENGER_CACHE_DIR")
    for name in "TMPDIR", "CACHE_DIRECTORY":
        (tmp_path / "disk" / name).mkdir(parents=True)
        monkeypatch.setenv(name, str(tmp_path / "disk" / name))
    return tmp_path / "disk"


@pytest.mark.parametrize("setting", ["", "true"])
@pytest.mark.parametrize("has_systemd", [False, True])
def test_by_default_the_configuration_is_saved_only_in_memory(member, disk, monkeypatch, has_systemd, setting):
    monkeypatch.setenv("KENGER_CACHE_DIR", setting)
    if not has_systemd:
        monkeypatch.delenv("CACHE_DIRECTORY")
    files = in_memory(member)
    assert run_script(member.urls) + run_script(member.urls, script=NODES) == f"{STORED}\n1\n"

    (configuration,) = files()
    assert configuration.stat().st_mode & 0o777 == 0o600
    (nodes,) = saved(disk)
    assert nodes.parents[1].name == ("CACHE_DIRECTORY" if has_systemd else "TMPDIR")
    assert "shop.port" not in nodes.read_text()

    member.kill_member(0)
    assert fallback(member.urls) == STORED


def test_without_a_file_system_in_memory_the_configuration_is_not_saved(member, disk):
    script = f"kengerkit._views.cache.MEMORY = kengerkit._views.cache.Path({str(disk)!r}); {SCRIPT}"
    values, warning = run_script(member.urls, script=script).splitlines()
    assert values == str(STORED)
    assert warning.startswith("cannot save the configuration") and "KENGER_CACHE_DIR" in warning
    assert saved(disk) == []


def test_a_disk_that_hangs_delays_no_wait_read_or_update(member, monkeypatch):
    is_writing, may_continue = threading.Event(), threading.Event()
    monkeypatch.setattr(cache_file, "write", lambda *_: is_writing.set() or may_continue.wait())
    with KengerClient(member.urls, TOKEN).config.watch("shop.") as view:
        assert is_writing.wait(LIMIT)
        store(member, 2)
        eventually(lambda: view.get("shop.port"), 2)
    may_continue.set()


@pytest.mark.parametrize(
    ("argument", "variable", "of_systemd", "expected"),
    [
        ("a/new", "b", "c", "a/new"),
        (None, " b\r\n", "c", "b"),
        (None, "", "c:d", "c"),
        (None, "", "", "temporary"),
        (None, "~/e", "", "home/e"),
        ("a", "off", "", "a"),
        ("off", "b", "c", None),
        *[(None, word, "c", None) for word in ("OFF", "false", "False", "0", "No", "NONE", '"off"', "disabled")],
        ("none", "b", "c", None),
        (None, "true", "c", "c"),
        (None, "1", "", "temporary"),
        (None, "./no", "", "no"),
    ],
)
def test_the_choice_of_the_folder(tmp_path, monkeypatch, argument, variable, of_systemd, expected):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    for name, value in {"KENGER_CACHE_DIR": variable, "CACHE_DIRECTORY": of_systemd, "HOME": tmp_path / "home"}.items():
        monkeypatch.setenv(name, str(value))

    cache = KengerClient("127.0.0.1:1", cache_dir=argument)._cache
    cache.locate()
    assert (cache.folder().parent if cache.is_on else None) == (expected and tmp_path / expected)


def numbers(revision, count=300, cluster="ours", age=0):
    return Snapshot([revision] * count, Source.FEED, cluster, revision, revision, time.time() - age)


def save(snapshot):
    saver = _saver.Saver(Cache(str), NUMBERS)
    saver.start()
    saver.save("view-numbers", snapshot)
    saver.stop()
    saver._thread.join()


def test_concurrent_writers_never_take_the_file_back(cache_folder):
    code = """
import sys, test_cache
from concurrent.futures import ThreadPoolExecutor
test_cache._saver.PAUSE_MIN = 0.001
list(ThreadPoolExecutor(3).map(test_cache.save, map(test_cache.numbers, range(int(sys.argv[1]), 400, 4))))
"""
    save(numbers(0))
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    writers = [subprocess.Popen([sys.executable, "-c", code, str(first)], env=env) for first in range(4)]
    seen = []

    def read():
        codes = [writer.poll() for writer in writers]
        for _ in range(20):
            snapshot = cache_file.read(cache_folder / "view-numbers").parse(NUMBERS)
            assert snapshot.state == numbers(snapshot.revision).state
            seen.append(snapshot.revision)
        return codes

    eventually(read, [0] * 4)
    assert seen == sorted(seen)
    assert seen[-1] == 399


@pytest.mark.parametrize(("cluster", "age", "expected"), [("ours", 0, 9), ("ours", 600, 5), ("earlier", 1, 5)])
def test_a_later_revision_is_replaced_only_if_it_is_of_another_history(cache_folder, cluster, age, expected):
    save(numbers(9, cluster=cluster, age=age))
    save(numbers(5))
    assert cache_file.read(cache_folder / "view-numbers").revision == expected


def test_a_large_state_is_rewritten_rarely_but_at_the_start_of_an_outage(cache_folder, monkeypatch):
    monkeypatch.setattr(_saver, "BYTES_PER_SECOND", 1)
    monkeypatch.setattr(_saver, "PAUSE_MIN", 0.001)
    save(numbers(1))
    saver = _saver.Saver(Cache(str), NUMBERS)
    saver.start()

    for revision in range(2, 30):
        saver.save("view-numbers", numbers(revision))
        time.sleep(0.01)
    assert cache_file.read(cache_folder / "view-numbers").revision == 1

    saver.flush()
    eventually(lambda: cache_file.read(cache_folder / "view-numbers").revision, 29)
    saver.stop()
