"""Sends generated spellings of paths and headers through gateways to real servers."""

import http.client
import os
import shutil
import socket
import sys
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest
from builder import build_application
from launcher import PROXY_PORT, TIMEOUT_SECONDS, Cluster, environment, eventually, new_host
from spellings import RESTRICTED, disguised, ordinary

APPS = Path(__file__).with_name("apps")
SEED = int(os.environ.get("KENGER_ACCESS_SEED", "1"))
REQUESTS = 2_000
NODE_PORT = 15090
HTTP_PORT = PROXY_PORT + 2
STAFF = {"Authorization": "Basic " + b64encode(b"ann:sesame").decode(), "X-Forwarded-For": "192.0.2.1"}
GUEST = {"Authorization": "Basic " + b64encode(b"gus:welcome").decode()}


@dataclass
class Site:
    node: tuple
    gateway: tuple
    #: A gateway that takes the test for a CDN, which forwards all headers of its clients.
    behind_cdn: tuple


def command(server, host):
    python = [sys.executable, "-Bm", server]
    if server == "gunicorn":
        return [*python, f"--chdir={APPS}", f"--bind={host}:{NODE_PORT}", "django_site:app"]
    if server == "uvicorn":
        return [*python, f"--app-dir={APPS}", f"--host={host}", f"--port={NODE_PORT}", "fastapi_site:app"]

    tool = {"express": "npm", "tomcat": "mvn"}[server]
    if not shutil.which(tool):
        pytest.skip(f"{tool} is not installed")
    return build_application(APPS / server)


@pytest.fixture(scope="module", params=["gunicorn", "uvicorn", "express", "tomcat"])
def site(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    with Cluster(directory, size=1) as cluster:
        host = new_host()
        variables = environment(HOST=host, PORT=str(NODE_PORT), HOME=str(directory))
        cluster.spawn("node", *command(request.param, host), env=variables, cwd=directory)
        eventually(lambda: get((host, NODE_PORT), "/", {}), b"open")

        (directory / "users").write_text("ann:sesame")
        (directory / "guests").write_text("gus:welcome")
        for route, *flags in [
            ["shop.test"],
            ["shop.test/v1", "--strip-prefix"],
            ["shop.test/admin", f"--password-file={directory / 'users'}"],
            ["shop.test=/metrics", "--allow-from=192.0.2.1"],
            ["shop.test/api/keys", "--allow-from=192.0.2.1"],
            ["staging.test", f"--password-file={directory / 'guests'}"],
            *(["staging.test" + path, f"--password-file={directory / 'users'}"] for path in ["/admin", *RESTRICTED]),
            ["office.test", "--allow-from=192.0.2.2"],
            ["office.test/admin", "--allow-from=192.0.2.1"],
            ["limited.test"],
            ["limited.test/login", "--rate=1/h"],
        ]:
            cluster.ctl("route", "set", route, "web", "--yes", *flags)
        cluster.ctl("route", "set", "shop.test/app", "app", "--maintenance")
        cluster.ctl("node", "register", "web", f"{host}:{NODE_PORT}", "--static")

        def gateway(*flags):
            address = new_host()
            cluster.gateway("web", address, [f"--http={address}:{HTTP_PORT}", *flags])
            eventually(lambda: get((address, HTTP_PORT), "/", {}), b"open")
            return address, HTTP_PORT

        yield Site((host, NODE_PORT), gateway(), gateway("--trusted-proxies=127.0.0.0/8", "--forwarded=keep"))


def get(address, target, headers, host="shop.test", method="GET"):
    """Returns the body, or the code of the gateway's own error. `http.client` would reject many of the targets."""
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    with socket.create_connection(address, TIMEOUT_SECONDS) as connection:
        connection.sendall(f"{method} {target} HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n".encode("latin-1"))
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            return response.getheader("X-Kenger-Gateway-Error") or response.read()


def generate(kind, count):
    random = Random(SEED)
    return [kind(random) for _ in range(count)]


def test_no_spelling_reaches_a_restricted_handler(site):
    requests = generate(disguised, REQUESTS)
    effective = {request[0] for request in requests[:500] if get(site.node, *request) == b"restricted"}
    assert len(effective) > 20, "without a gateway, the spellings must reach the handler"

    for gateway in [site.gateway, site.behind_cdn]:
        leaked = [request for request in requests if get(gateway, *request) == b"restricted"]
        assert not leaked, f"{len(leaked)} of {len(requests)} requests have passed"


def test_ordinary_requests_are_forwarded(site):
    for gateway in [site.gateway, site.behind_cdn]:
        assert not [request for request in generate(ordinary, REQUESTS // 4) if get(gateway, *request) != b"open"]


def test_staff_get_what_the_server_makes_of_a_spelling(site):
    for path in RESTRICTED:
        assert get(site.behind_cdn, path, STAFF) == b"restricted"
        for target in [path.upper(), f"{path};jsessionid=AB12", f"/{path}", f"{path}/"]:
            assert get(site.behind_cdn, target, STAFF) == get(site.node, target, {}), target


def test_the_maintenance_of_another_namespace_closes_only_its_own_path(site):
    assert get(site.gateway, "/app/", {}) == "maintenance"
    for target in ["/app.js", "/app.json", "/App/", "/v1/app"]:
        assert get(site.gateway, target, {}) == b"open", target


def test_the_assets_of_a_page_do_not_use_up_its_rate(site):
    for target in ["/login.css", "/login.js?v=2", "/login", "/login.css"]:
        assert get(site.gateway, target, {}, "limited.test") == b"open", target
    for method, target in [("GET", "/login"), ("GET", "/login.json"), ("POST", "/login.css")]:
        assert get(site.gateway, target, {}, "limited.test", method) == "rate_limited", target


@pytest.mark.parametrize(
    ("host", "rejection"), [("staging.test", "password_required"), ("office.test", "address_not_allowed")]
)
def test_whoever_may_open_a_path_may_open_its_spellings(site, host, rejection):
    guest = GUEST | {"X-Forwarded-For": "192.0.2.2"}
    for target in ["/admin.css", "/admin.json", "/Admin"]:
        assert get(site.behind_cdn, target, STAFF, host) == b"open", target
        assert get(site.behind_cdn, target, guest, host) == rejection, target

    assert get(site.behind_cdn, "/shop", guest, host) == b"open"
    for target in ["/shop", "/Admin/../shop", "//shop/admin"]:
        assert get(site.behind_cdn, target, STAFF, host) == rejection, target


def test_the_password_of_the_host_opens_no_restricted_handler(site):
    requests = [(target, headers | GUEST) for target, headers in generate(disguised, REQUESTS // 4)]
    assert not [request for request in requests if get(site.gateway, *request, "staging.test") == b"restricted"]
