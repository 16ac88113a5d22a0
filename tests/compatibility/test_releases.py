"""Checks this build against the stored data and the interface of all releases."""

import json
import re
import shutil
import subprocess
import uuid
from contextlib import closing
from urllib.parse import urlencode

import acme
import batches
import consul_kv
import deployments
import ended_nodes
import front_door
import history
import interface
import nacos_names
import pytest
import restrictions
import stored
import webhook
from launcher import KENGER, ROOT, TIMEOUT_SECONDS, environment, eventually, fetch, new_host, request, wait_until
from member import Member
from recordings import extract, is_since, recordings
from three_members import UNACKNOWLEDGED, ThreeMembers

# Recorded and right values. Clients could not register the first weight again, and truncated the second.
# The node list shows the stored weights.
CORRECTED = {"/consul/cart/0/Service/Weights/Passing": (200, 2), "/nacos/0/weight": (2.5, 5)}
# `serfHealth` follows the stored checks.
CORRECTED |= {"/consul/cart/0/Checks/length": (1, 2), "/consul/stock/0/Checks/length": (2, 3)}
# Every cluster gets this format without waiting for a missing member.
FORMAT_FLOOR = 8


def stem(recording):
    return recording.name.split(".")[0]


def expected_content(recording):
    return json.loads(recording.with_name(f"{stem(recording)}.json").read_text())


def has_front_door(recording):
    return is_since(recording, 0, 4)


def member_for(recording, directory):
    flags = front_door.MEMBER_FLAGS if has_front_door(recording) else []
    return Member(directory, *flags, engine=stem(recording))


def assert_whole(recording, content):
    expected = expected_content(recording)
    expected |= {path: right for path, (recorded, right) in CORRECTED.items() if expected.get(path) == recorded}
    assert {path: content.get(path, "missing") for path in expected} == expected


def assert_registry_is_whole(member, recording):
    content = stored.registry_content(member)
    if has_front_door(recording):
        content |= front_door.registry_content(member)
    if is_since(recording, 0, 5):
        content |= consul_kv.registry_content(member) | webhook.registry_content(member)
    if is_since(recording, 0, 6):
        content |= deployments.registry_content(member)
    assert_whole(recording, content)


def assert_registry_acts(member, recording):
    node = member.call("upstream/node/register", stored.DEPARTED_NODE)
    assert node["weight"] == (100 if recording.parent.name == "0.1" else stored.DEPARTED_WEIGHT)
    if not has_front_door(recording):
        return

    tokens = json.loads(recording.with_name(f"{stem(recording)}.tokens.json").read_text())
    assert_tokens_apply(member, tokens)
    assert_adapters_know_their_clients(member)
    assert_a_change_can_be_undone(member)

    # Without a cache, a gateway has only the keys that the member unseals.
    host = new_host()
    member.gateway(stored.NAMESPACE, host, front_door.gateway_flags(host), token=tokens["edge"])
    assert_gateway_serves(host, expected_content(recording))
    if not is_since(recording, 0, 5):
        return

    restrictions.assert_enforced(host, is_since(recording, 0, 6), is_since(recording, 0, 7))
    consul_kv.assert_usable(member, expected_content(recording))
    with webhook.listening_receiver() as messages:
        member.ctl("webhook", "test")
    assert "test" in [message["event"] for message in messages]

    if is_since(recording, 0, 6):
        deployments.assert_settings_are_unsealed(member)
    if is_since(recording, 0, 8):
        deployments.assert_rollback_is_known(member)
    if is_since(recording, 0, 13):
        batches.assert_each_is_undone_whole(member)
        nacos_names.assert_kept_apart(member)


def assert_tokens_apply(member, tokens):
    def ctl(token, *words):
        # An issued token contains the CA's pin, so these requests also verify the member's certificate.
        variables = environment(KENGER_TOKEN=tokens[token], KENGER_ENDPOINTS=member.api)
        command = [KENGER, "ctl", *words]
        return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def status(token, path, body=None):
        headers = {"Authorization": f"Bearer {token}"}
        with request(member.api, "POST" if body else "GET", f"/api/{path}", body, headers) as response:
            return response.status

    assert ctl("app", "config", "get", "shop.int").stdout.strip() == "-7"
    assert status("stored-token", "token/list") == 200
    assert status(tokens["expired"], "token/list") == 401
    assert status(tokens["revoked"], "token/list") == 401

    other_node = {**front_door.STATIC_NODE, "port": 1}
    assert status(tokens["app"], "upstream/node/register", other_node) == 200
    assert status(tokens["app"], "upstream/node/register", {**other_node, "ns": "orders"}) == 403
    assert status(tokens["app"], "upstream/node/deregister", front_door.STATIC_NODE) == 403


def assert_adapters_know_their_clients(member):
    fetch(member.api, "/v1/agent/check/fail/cart-ttl", method="PUT")
    (entry,) = json.loads(fetch(member.api, f"/v1/health/service/{front_door.CONSUL_SERVICE}"))
    assert [check["Status"] for check in entry["Checks"]] == ["critical", "passing"]

    fetch(member.api, f"/nacos/v1/ns/instance?{urlencode(front_door.NACOS_INSTANCE)}", method="DELETE")
    assert front_door.nacos_instances(member, front_door.NACOS_SERVICE) == []


def assert_a_change_can_be_undone(member):
    entries = member.call("audit/list?limit=1000")["entries"]
    (update,) = (entry for entry in entries if entry["action"] == "config/update")
    member.call("audit/undo", {"revision": update["revision"]})
    assert member.ctl("config", "get", "shop.undo").strip() == "before"


def assert_gateway_serves(host, registry_content):
    def serves(server_name, certificate):
        serial = registry_content[f"/certificates/{certificate}/certificate/serial"]
        return bytes.fromhex(serial) in front_door.served_certificate(host, server_name)

    assert serves(front_door.UPLOADED_HOST, front_door.UPLOADED_HOST)
    assert serves(acme.ISSUED_HOST, f"acme:{acme.ISSUED_HOST}")
    assert serves("unknown.test", front_door.UPLOADED_HOST), "it is the default"

    with request(f"{host}:{front_door.HTTP_PORT}", "GET", "/old", headers={"Host": "shop.test"}) as response:
        assert (response.status, response.getheader("Location")) == (302, "https://shop.test/new")


@recordings("*.tar.xz")
def test_data_directory_opens_whole(recording, tmp_path):
    extract(recording, tmp_path)

    with member_for(recording, tmp_path) as member:
        assert_registry_is_whole(member, recording)

        # The second start reads whatever the first one migrated.
        member.stop_member(0)
        member.start()
        assert_registry_is_whole(member, recording)
        assert_registry_acts(member, recording)


@pytest.mark.parametrize("missing", ["nobody", "behind", "follower", "leader"])
@recordings("cluster.txz")
def test_three_members_with_unequal_logs_open_whole(recording, missing, tmp_path):
    extract(recording, tmp_path)
    recorded = expected_content(recording)
    expected = recorded["content"]

    def create_token(cluster):
        # An attempt whose outcome is unknown may have taken its name.
        name = f"after-the-upgrade-{uuid.uuid4().hex}"
        cluster.token(name, "read")
        return name

    def assert_members_agree(cluster):
        outcomes = set()
        for index in cluster.members:
            content = eventually(lambda index=index: cluster.content(index))
            assert {path: content.get(path, "missing") for path in expected} == expected
            assert cluster.data_format(index) >= FORMAT_FLOOR
            outcomes.add(UNACKNOWLEDGED in json.dumps(cluster.read(index, "upstream/namespace/list")))
        (is_applied,) = outcomes
        return is_applied

    with closing(ThreeMembers(tmp_path)) as cluster:
        for role, index in recorded["members"].items():
            if role != missing:
                cluster.start_member(index)

        # A token needs the CA, which the oldest formats lack.
        eventually(lambda: cluster.call("upstream/namespace/list"))
        token_name = eventually(lambda: create_token(cluster))
        is_applied = assert_members_agree(cluster)
        assert not (is_applied and missing == "leader")

        cluster.start()
        assert assert_members_agree(cluster) == is_applied
        for index in cluster.members:
            assert token_name in json.dumps(cluster.read(index, "token/list"))


@recordings("*.backup")
def test_backup_is_restored_whole(recording, tmp_path):
    member = member_for(recording, tmp_path)
    member.restore(recording)

    with member:
        assert_registry_is_whole(member, recording)
        assert_registry_acts(member, recording)


@recordings("acme-server.pem")
def test_an_acme_order_is_resumed_with_its_account(recording, tmp_path):
    data = recording.with_name("sled.tar.xz")
    extract(data, tmp_path)
    account = expected_content(data)["/acme/account"]

    with acme.listening_ca(recording) as requests, member_for(data, tmp_path) as member:
        # Orders wait for a gateway that can respond to their challenge.
        host = new_host()
        member.gateway(stored.NAMESPACE, host, front_door.gateway_flags(host))

        # Members of concurrent tests may call too, with the accounts of other recordings.
        wait_until("the account signs a request", lambda: any(header.get("kid") == account for header in requests))

    first = next(header for header in requests if header.get("kid") == account)
    assert first["url"].startswith(f"{acme.CA_URL}/my-order/"), "it asks for the order instead of creating one"


@recordings("gateway.cache")
def test_gateway_starts_from_cache_without_registry(recording, tmp_path):
    member = Member(tmp_path)
    host = new_host()
    for file in recording.parent.glob("gateway.cache*"):
        shutil.copyfile(file, f"{member.cache_file(host)}{file.name.removeprefix('gateway.cache')}")

    with closing(member):
        if not has_front_door(recording):
            member.gateway(stored.NAMESPACE, host)
            assert_whole(recording, stored.gateway_content(host))
            return

        _, gateway = member.gateway(stored.NAMESPACE, host, front_door.gateway_flags(host))
        assert_whole(recording, stored.gateway_content(host) | front_door.gateway_content(host))
        assert_gateway_serves(host, expected_content(recording.with_name("sled.json")))

        cached = json.loads(re.search(rf'{{"host":"{acme.PENDING_HOST}".*?}}', recording.read_text())[0])
        path = f"/.well-known/acme-challenge/{cached['token']}"
        with request(f"{host}:{front_door.HTTP_PORT}", "GET", path, headers={"Host": acme.PENDING_HOST}) as challenge:
            assert challenge.read().decode() == cached["response"]

        if is_since(recording, 0, 5):
            with webhook.listening_receiver() as messages:
                restrictions.assert_enforced(host, is_since(recording, 0, 6), is_since(recording, 0, 7))
                wait_until("the gateway reports the outage", lambda: "registry_unreachable" in json.dumps(messages))
        if is_since(recording, 0, 6):
            history.assert_kept(gateway, member.cache_file(host).with_suffix(".cache.history"))


@recordings("ended.cache")
def test_gateway_remembers_a_node_that_has_ended(recording, tmp_path):
    ended_nodes.assert_another_program_gets_nothing(recording, tmp_path)


def test_interface_only_grows(tmp_path):
    released = interface.RELEASED.read_text()
    assert released

    missing = sorted(set(released.splitlines()) - interface.collect(KENGER, tmp_path, ROOT, released))
    assert not missing, "released, but missing from this build:\n" + "\n".join(missing)
