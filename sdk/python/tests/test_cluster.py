"""A service with a real cluster and its gateway.

`KENGER_BIN` is the path of the program `kenger`. Without it, these tests are skipped.
"""

import json
import os
import random
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import requests
from conftest import LIMIT, SERVICES, TOKEN, Serve, eventually

from kengerkit import AuthenticationError, KengerClient, ServiceRegistry, TrustError

#: With pytest-xdist, one process runs all tests of this file, with one cluster.
pytestmark = pytest.mark.xdist_group("cluster")

#: `kenger dev` counts all ports from the first one. These are below the ports that the system gives to clients.
FIRST_PORTS = range(12_000, 18_000)
GATEWAY = 13_080
#: Some ports may be taken.
STARTS_MAX = 5


@dataclass
class Cluster:
    members: list[str]
    gateway: str
    #: The process id of the member that leads after the start.
    leader: int

    def ctl(self, line: str) -> Any:
        command = [os.environ["KENGER_BIN"], "ctl", *line.split(), "-o", "json"]
        environment = {"KENGER_ENDPOINTS": ",".join(self.members), "KENGER_TOKEN": TOKEN}
        return json.loads(subprocess.check_output(command, env=environment, timeout=LIMIT))

    def nodes(self, port: int) -> list[dict[str, Any]]:
        """Returns the nodes with this port, as any member that answers lists them."""
        http = KengerClient(self.members, TOKEN, timeout=2)._http
        return [node for node in http.get("/api/upstream/node/list")["data"] if node["port"] == port]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    program = os.environ.get("KENGER_BIN")
    if not program:
        pytest.skip("KENGER_BIN is not set; it is the path of `kenger`, which `cargo build` makes")
    for _ in range(STARTS_MAX):
        base = random.choice(FIRST_PORTS)
        command = [program, "dev", "--port-base", str(base)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            assert process.stdout
            output = ""
            for line in process.stdout:
                output += line
                if line.startswith("Data and logs"):
                    members = [f"http://127.0.0.1:{base + distance}" for distance in (0, 100, 200)]
                    leader = re.search(r"\(leader\) +(\d+)", output)
                    assert leader, output
                    yield Cluster(members, f"http://127.0.0.1:{base + GATEWAY}", int(leader[1]))
                    process.send_signal(signal.SIGTERM)
                    process.communicate(timeout=LIMIT)
                    return
    pytest.fail(f"the cluster did not start:\n{output}")


@pytest.mark.parametrize(
    ("arguments", "status"),
    [(["wsgi"], -signal.SIGTERM), (["gunicorn", "wsgi:app", "--bind=127.0.0.1:PORT", "--workers=2", "--threads=4"], 0)],
    ids=["flask", "gunicorn"],
)
def test_a_service_that_stops_loses_no_request(
    cluster: Cluster, serve: Serve, arguments: list[str], status: int
) -> None:
    # The demo services of the cluster are in this namespace, too. Only our service answers with a number.
    service = serve(",".join(cluster.members), arguments, namespace="demo")
    answers: list[str] = []
    failures: list[object] = []
    is_over = threading.Event()

    def load() -> None:
        with requests.Session() as session:
            while not is_over.wait(0.002):
                try:
                    answer = session.post(cluster.gateway, timeout=LIMIT)
                    # The demo services do not support POST.
                    (answers if answer.status_code in (200, 405) else failures).append(answer.text)
                except requests.RequestException as error:
                    failures.append(error)

    clients = [threading.Thread(target=load) for _ in range(8)]
    for client in clients:
        client.start()
    try:
        eventually("the service gets requests", lambda: sum(map(str.isdigit, answers)) >= 20)
        service.process.send_signal(signal.SIGTERM)
        assert service.process.wait(LIMIT) == status
        after = len(answers)
        eventually("the other services get requests", lambda: len(answers) >= after + 50)
    finally:
        is_over.set()
        for client in clients:
            client.join()
    assert failures == []
    assert not any(map(str.isdigit, answers[after + len(clients) :]))
    assert not cluster.nodes(service.port)


def test_flask_routes_leaves_the_node_unchanged(cluster: Cluster, serve: Serve, tmp_path: Path) -> None:
    service = serve(",".join(cluster.members), ["wsgi"])
    (before,) = cluster.nodes(service.port)
    (tmp_path / "other").mkdir()
    environment = {**service.environment, "TMPDIR": str(tmp_path / "other"), "KENGER_REGISTRY_VERSION": "next"}
    command = [sys.executable, "-m", "flask", "--app", "wsgi:create_app", "routes"]
    subprocess.run(command, cwd=SERVICES, env=environment, check=True, timeout=LIMIT)
    assert [node["mod_revision"] for node in cluster.nodes(service.port)] == [before["mod_revision"]]


def test_a_wrong_token_is_refused(cluster: Cluster) -> None:
    service = ServiceRegistry(KengerClient(cluster.members, "wrong"), "web", 8000, "127.0.0.1")
    with pytest.raises(RuntimeError) as raised:
        service.start()
    assert isinstance(raised.value.__cause__, AuthenticationError)


def test_members_are_verified_by_pin_or_ca_file(cluster: Cluster, tmp_path: Path) -> None:
    token = cluster.ctl("token create pinned --role admin")["token"]
    assert token.startswith("kenger1.")
    KengerClient(cluster.members, token).config.set("pinned", "value")

    ca_file = tmp_path / "ca.pem"
    ca_file.write_bytes(requests.get(f"{cluster.members[0]}/api/tls/ca", timeout=LIMIT).content)
    assert KengerClient(cluster.members, TOKEN, ca_file=ca_file).config.get("pinned") == "value"

    with pytest.raises(TrustError, match="no CA with the pin"):
        KengerClient(cluster.members, token, pin="0" * 64).config.list()
    with pytest.raises(TrustError, match="not valid for the CA file"):
        KengerClient(cluster.members, token, ca_file=requests.certs.where()).config.list()


@pytest.mark.parametrize(("word", "ttl"), [("expired", "1s"), ("revoked", "1h")])
def test_an_ended_token_says_why(cluster: Cluster, word: str, ttl: str) -> None:
    client = KengerClient(cluster.members, cluster.ctl(f"token create for-{ttl} --role admin --ttl {ttl}")["token"])
    if word == "revoked":
        cluster.ctl(f"token revoke for-{ttl}")

    with pytest.raises(AuthenticationError, match=word):
        eventually("the token is rejected", lambda: not client.config.list())


def test_the_reason_reaches_the_audit_log(cluster: Cluster) -> None:
    KengerClient(cluster.members, TOKEN, reason="大促 +50%").config.set("limit", "150")
    assert "大促 +50%" in str(cluster.ctl("history"))


def test_a_service_stays_registered_when_the_leader_dies(cluster: Cluster, serve: Serve) -> None:
    service = serve(",".join(cluster.members), ["asgi"])
    (before,) = cluster.nodes(service.port)
    assert (before["status"], before["metadata"]) == ("online", {"version": "kit"})
    os.kill(cluster.leader, signal.SIGKILL)

    def has_new_heartbeat() -> bool:
        try:
            (node,) = cluster.nodes(service.port)
        except requests.RequestException:
            return False
        assert node["mod_revision"] == before["mod_revision"], "it never left"
        return bool(node["last_heartbeat"] > before["last_heartbeat"])

    eventually("another member takes heartbeats", has_new_heartbeat)
    service.process.send_signal(signal.SIGTERM)
    service.process.wait(LIMIT)
    assert not cluster.nodes(service.port)
