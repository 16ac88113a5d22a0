"""A proxy's address lends no rights to its clients. These tests are quick, and run for each push."""

import shutil

import pytest
import requests
from adapters import AdapterCluster
from launcher import ADMIN_PORT, ADMIN_TOKEN, API_PORT, TIMEOUT_SECONDS, Cluster, eventually, new_host
from nacos_wire import Connection

HTTP_PORT = 15088
NGINX = shutil.which("nginx", path="/usr/sbin:/usr/bin")
NODES = "/api/upstream/node/list"
ADMIN = {"X-Api-Token": ADMIN_TOKEN}
HIDDEN = ["x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-real-ip", "via"]
SIGNS = [
    {"X-Forwarded-For": "127.0.0.1"},
    {"X-Real-IP": "127.0.0.1"},
    {"Forwarded": "for=127.0.0.1"},
    {"Via": "1.1 varnish"},
    {"Via": "1.1 varnish, 1.1 kenger-gateway"},
]


def get(url, headers=None):
    return requests.get(url, headers=headers, timeout=TIMEOUT_SECONDS).status_code


def writes(url, headers=None):
    """Returns the statuses of a write to the KV store, and of registrations with Consul and Nacos."""
    options = {"headers": headers, "timeout": TIMEOUT_SECONDS}
    service = {"Name": "web", "Address": "127.0.0.2", "Port": 81}
    responses = [
        requests.put(f"{url}/v1/kv/key", "value", **options),
        requests.put(f"{url}/v1/agent/service/register", json=service, **options),
        requests.post(f"{url}/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.2&port=82", **options),
    ]
    return {response.status_code for response in responses}


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    flags = ["--anonymous-token-name=apps", "--anonymous-networks=127.0.0.0/8"]
    with AdapterCluster(tmp_path_factory.mktemp("proxies"), *flags, size=1) as cluster:
        (cluster.directory / "apps.token").write_text(cluster.token("apps", "admin"))
        yield cluster


@pytest.fixture(scope="module")
def entrances(member):
    """The addresses at which a local program needs no token."""
    agent, _ = member.gateway("web", flags=[f"--adapter-token-file={member.directory}/apps.token"])
    relay, _ = member.gateway("web")
    return {"member": (member.hosts[0], API_PORT), "agent": (agent, ADMIN_PORT), "relay": (relay, ADMIN_PORT)}


def test_only_direct_clients_need_no_token(member, entrances):
    for host, port in entrances.values():
        assert writes(f"http://{host}:{port}") == {200}
        for sign in SIGNS:
            assert writes(f"http://{host}:{port}", sign) == {403}, sign

    for token, is_accepted in [("", False), (ADMIN_TOKEN, True)]:
        with Connection(member.hosts[0], token, headers=[("cdn-loop", "kenger-0")]) as client:
            assert client.register("web", ip="127.0.0.2", port=83)["success"] == is_accepted


def test_neither_a_route_nor_its_client_can_hide_the_gateway(member, entrances):
    routes = member.directory / "routes.toml"
    for name, (host, port) in entrances.items():
        member.call("upstream/node/register-static", {"ns": name, "host": host, "port": port})
        options = f'namespace = "{name}"\nstrip_prefix = true\nrequest_headers.remove = {HIDDEN}'
        routes.write_text(f'[route."*/{name}"]\n{options}')
        member.ctl("apply", routes)
    edge = new_host()
    member.gateway("web", edge, [f"--http={edge}:{HTTP_PORT}"])

    for name in entrances:
        url = f"http://{edge}:{HTTP_PORT}/{name}"
        eventually(lambda url=url: writes(url, ADMIN), {200})
        for headers in [{}, {"Connection": "cdn-loop"}, {"X-Kenger-Plaintext-Client": "127.0.0.1"}]:
            assert writes(url, headers) == {403}, (name, headers)


def test_a_tcp_listener_lends_its_address_to_nobody(member, entrances):
    def publish(name, host, port):
        member.call("upstream/node/register-static", {"ns": f"tcp-{name}", "host": host, "port": port})
        edge = new_host()
        member.gateway("web", edge, [f"--tcp={edge}:{API_PORT + 1000}=tcp-{name}"])
        return edge

    for name, (host, port) in entrances.items():
        url = f"http://{publish(name, host, port)}:{API_PORT + 1000}"
        eventually(lambda url=url: writes(url, ADMIN), {200})
        assert writes(url) == {403}, name
        assert writes(f"http://{host}:{port}") == {200}, name

    edge = publish("grpc", member.hosts[0], API_PORT + 1000)
    for host, token, is_accepted in [(edge, ADMIN_TOKEN, True), (edge, "", False), (member.hosts[0], "", True)]:
        with Connection(host, token) as client:
            assert client.register("web", ip="127.0.0.2", port=84)["success"] == is_accepted


@pytest.mark.skipif(not NGINX, reason="nginx is not installed")
@pytest.mark.parametrize(
    "settings",
    [
        "proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header X-Forwarded-For $remote_addr;",
        # The defaults before nginx 1.29.7.
        "proxy_http_version 1.0; proxy_set_header Connection close;",
    ],
)
def test_nginx_is_recognized_by_a_forwarding_header_or_its_old_defaults(member, entrances, settings, tmp_path):
    address = f"{new_host()}:{HTTP_PORT}"
    paths = [f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]]
    locations = [
        f"location /{name}/ {{ proxy_pass http://{host}:{port}/; }}" for name, (host, port) in entrances.items()
    ]
    http = f"access_log off; {settings} {' '.join(paths)} server {{ listen {address}; {' '.join(locations)} }}"
    (tmp_path / "nginx.conf").write_text(f"daemon off; pid pid; events {{}} http {{ {http} }}")
    member.spawn("nginx", NGINX, "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr")

    for name in entrances:
        url = f"http://{address}/{name}"
        eventually(lambda url=url: writes(url, ADMIN), {200})
        assert writes(url) == {403}, name


def test_a_local_proxy_replaces_tls_only_for_clients_that_use_https(tmp_path):
    cases = [({}, 200), *((sign, 403) for sign in SIGNS)]
    cases += [({"X-Forwarded-Proto": scheme}, status) for scheme, status in [("https", 200), ("https, http", 403)]]

    with Cluster(tmp_path, size=1) as cluster:
        # With an issued token, the gateway relays over TLS.
        host, _ = cluster.gateway("web", token=cluster.token("edge", "gateway"))
        for headers, status in cases:
            assert get(f"{cluster.urls[0]}/api/webhook/settings", ADMIN | headers) == status, headers

        cluster.ctl("tls", "require", "--force")
        for url in [cluster.urls[0], f"http://{host}:{ADMIN_PORT}"]:
            for headers, status in cases:
                assert get(url + NODES, ADMIN | headers) == status, (url, headers)


def test_a_member_without_tokens_on_loopback_serves_only_its_machine(tmp_path):
    with AdapterCluster(tmp_path, "--token=", "--insecure-no-auth=true", size=1) as cluster:
        url = cluster.urls[0]
        cases = [({}, 200), ({"Via": "1.1 kenger-gateway"}, 200), ({"X-Kenger-Plaintext-Client": "127.0.1.1"}, 403)]
        for headers, status in cases + [(sign, 403) for sign in SIGNS]:
            assert {get(url + NODES, headers)} == writes(url, headers) == {status}, headers
            assert get(f"{url}/readyz", headers) == 200

        for headers, is_accepted in [([], True), ([("cdn-loop", "kenger-0")], False)]:
            with Connection(cluster.hosts[0], "", headers=headers) as client:
                assert client.register("web", ip="127.0.0.2", port=83)["success"] == is_accepted
