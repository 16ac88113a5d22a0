"""Runs the arm64 build in KENGER_TEST_ARM64 under qemu-user: beside amd64 members, and on their data."""

import http.client
import os
import shlex
import socket
import ssl
import sys
from pathlib import Path

import front_door
import pytest
from launcher import KENGER, TIMEOUT_SECONDS, Cluster, eventually, new_host
from member import ENGINES, Member
from recordings import RELEASES, extract, release_of
from test_releases import assert_registry_acts, assert_registry_is_whole

# Where Debian's cross compiler has the C library.
LIBRARIES = "/usr/aarch64-linux-gnu"
# That of a Raspberry Pi 4. It lacks the instructions of ARMv8.1, which some libraries in C enable by default.
CPU = "cortex-a72"
SITE_PORT = 15800


@pytest.fixture(scope="module")
def arm64(tmp_path_factory):
    """A script that runs the program. It needs no binfmt_misc, which only root can set up."""
    program = Path(os.environ["KENGER_TEST_ARM64"])
    script = tmp_path_factory.mktemp("arm64") / "kenger"
    script.write_text(f'#!/bin/sh\nexec qemu-aarch64 -cpu {CPU} -L {LIBRARIES} {shlex.quote(str(program))} "$@"\n')
    script.chmod(0o755)
    return script


class MixedCluster(Cluster):
    """The first of its three members runs on arm64."""

    def __init__(self, directory, arm64):
        super().__init__(directory)
        self.programs = [arm64, KENGER, KENGER]

    def start_member(self, index):
        command = [self.programs[index], "serve", *self.member_arguments(index)]
        self.members[index] = self.spawn(f"member-{index}", *command)

    def make_leader(self, index):
        def transfer():
            if self.leader() != index:
                self.ctl("cluster", "transfer-leader", str(index + 1))
            return self.leader() == index

        eventually(transfer)

    def read(self, key):
        return self.ctl("config", "get", key).strip()


def test_an_arm64_member_replicates_and_leads_amd64_members(arm64, tmp_path):
    with MixedCluster(tmp_path, arm64) as cluster:
        cluster.make_leader(1)
        # From here on, each write needs both the arm64 member and an amd64 one.
        cluster.stop_member(2)
        cluster.ctl("config", "set", "from.amd64", "商店")

        cluster.make_leader(0)
        assert cluster.read("from.amd64") == "商店"
        cluster.ctl("config", "set", "from.arm64", "0.25", "--type", "float")
        assert cluster.leader() == 0

        # The third member catches up, and the amd64 members continue alone.
        cluster.start()
        cluster.kill_member(0)
        cluster.make_leader(2)
        assert [cluster.read("from.amd64"), cluster.read("from.arm64")] == ["商店", "0.25"]


@pytest.mark.parametrize("engine", ENGINES)
def test_arm64_opens_a_released_data_directory(arm64, engine, tmp_path):
    recording = max(RELEASES.glob(f"*/{engine}.tar.xz"), key=release_of)
    extract(recording, tmp_path)

    with Member(tmp_path, *front_door.MEMBER_FLAGS, engine=engine, kenger=arm64) as member:
        assert_registry_is_whole(member, recording)
        assert_registry_acts(member, recording)


def test_an_arm64_gateway_terminates_tls(arm64, tmp_path):
    certificate = front_door.self_signed(tmp_path / "shop.pem", "DNS:shop.test")
    site = tmp_path / "site"
    site.mkdir()
    # It fills many TLS records.
    content = os.urandom(1 << 20)
    (site / "file").write_bytes(content)

    with Member(tmp_path, *front_door.MEMBER_FLAGS) as member:
        site_host = new_host()
        member.spawn("site", sys.executable, "-m", "http.server", "--bind", site_host, str(SITE_PORT), cwd=site)
        member.call("upstream/node/register", {"ns": "shop", "host": site_host, "port": SITE_PORT})
        member.ctl("cert", "add", certificate)
        member.ctl("route", "set", "shop.test", "shop")
        # With an issued token, the gateway also uses TLS to the amd64 member.
        token = member.token("edge", "gateway", "--keys")

        member.kenger = arm64
        host = new_host()
        member.gateway("shop", host, front_door.gateway_flags(host), token=token)

        for version in [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]:
            context = ssl.create_default_context(cafile=certificate)
            context.minimum_version = context.maximum_version = version
            eventually(lambda context=context: download(host, context) == content)


def download(gateway_host, context):
    with (
        socket.create_connection((gateway_host, front_door.HTTPS_PORT), TIMEOUT_SECONDS) as connection,
        context.wrap_socket(connection, server_hostname="shop.test") as tls,
    ):
        client = http.client.HTTPConnection("shop.test")
        client.sock = tls
        client.request("GET", "/file")
        return client.getresponse().read()
