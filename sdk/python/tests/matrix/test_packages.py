"""Popular packages that change `requests`, urllib3 or `ssl` for the whole process."""

import importlib.util
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import LIMIT, TOKEN, fake_registry
from launcher import Cluster
from outages import store
from test_tls import authority, certify, tokens

NIQUESTS = "import urllib3; assert urllib3.HttpVersion.h3"
SETUPS = {
    "niquests": f"import sys; sys.modules['rtls'] = None\n{NIQUESTS}",
    "niquests with rtls": f"import rtls\n{NIQUESTS}",
    "pyopenssl": "import urllib3.contrib.pyopenssl as it; it.inject_into_urllib3()",
    "requests-cache": "import requests_cache; requests_cache.install_cache()",
    "truststore": "import truststore; truststore.inject_into_ssl()",
}

READER = """
import multiprocessing, time, kengerkit

client = kengerkit.KengerClient.from_env()
view = client.config.watch("shop.").wait()

def change(port):
    client.config.set_or_update("shop.port", port)
    assert client.config.get("shop.port") == port
    next(update for update in view if update.values["shop.port"] == port)

change(2)
child = multiprocessing.get_context("fork").Process(target=change, args=[3])
child.start()
child.join()
change(4)
print(child.exitcode, view.error, flush=True)

while not view.error:
    time.sleep(0.05)
print("noticed")
"""

WRITER = """
import kengerkit
try:
    kengerkit.KengerClient.from_env().config.set("key", "value")
except kengerkit.TrustError:
    print("untrusted")
"""


@pytest.fixture(params=SETUPS)
def setup(request, tmp_path):
    if "niquests" in request.param:
        # As its startup hook does, which runs only in a site directory.
        shutil.copytree(Path(importlib.util.find_spec("urllib3_future").origin).parent, tmp_path / "urllib3")
    return SETUPS[request.param]


@pytest.mark.parametrize("is_pinned", [False, True], ids=["plaintext", "pinned"])
def test_calls_and_watches_get_the_current_value(tmp_path, setup, is_pinned):
    with Cluster(tmp_path, size=1) as cluster:
        store(cluster, 1)
        token = cluster.token("shop", "admin") if is_pinned else TOKEN
        env = {**os.environ, "KENGER_ENDPOINTS": cluster.api, "KENGER_TOKEN": token}
        # A read that gets an old value could otherwise wait for ever.
        command = ["timeout", str(LIMIT), sys.executable, "-c", setup + READER]
        program = cluster.spawn("program", *command, cwd=tmp_path, env=env, stdout=subprocess.PIPE)
        assert program.stdout.readline() == b"0 None\n", cluster.log_tail("program")
        assert cluster.log_tail("program").strip() == ""

        cluster.members[0].send_signal(signal.SIGSTOP)
        # Without the member's interval of comments, that would take 15 s.
        assert program.communicate(timeout=12)[0] == b"noticed\n"


def test_only_the_pinned_ca_or_the_ca_file_is_trusted(tmp_path, setup):
    ours = authority(tmp_path / "ours.pem")
    public = authority(tmp_path / "public.pem")

    def write(**variables):
        roots = dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), str(public.file))
        env = {**os.environ, **roots, "KENGER_ENDPOINTS": member.url, "KENGER_TOKEN": TOKEN, **variables}
        command = [sys.executable, "-c", setup + WRITER]
        return subprocess.check_output(command, cwd=tmp_path, env=env, text=True, timeout=LIMIT)

    with fake_registry() as member:
        certify(member, ours)
        assert write(KENGER_TOKEN=ours.token) == write(KENGER_CA_FILE=str(ours.file)) == ""
        assert write(KENGER_TOKEN=public.token) == "untrusted\n"

        member.tls = public.server(poses_as=ours)
        assert write(KENGER_TOKEN=ours.token) == write(KENGER_CA_FILE=str(ours.file)) == "untrusted\n"
        assert tokens(member) == [("https", TOKEN)] * 2
