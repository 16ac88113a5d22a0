"""A view's session behaves as a plain one does, with real frameworks."""

import hashlib
import io
import os
import pickle
import socket
import threading

import fastapi
import flask
import pytest
import requests
import uvicorn
from conftest import LIMIT
from launcher import eventually, new_host, wait_until
from requests.auth import HTTPDigestAuth
from test_calls import Site
from werkzeug.serving import make_server

pytestmark = pytest.mark.xdist_group("session")


@pytest.fixture
def site(cluster):
    with Site(cluster, "session") as site:
        yield site


def flask_app(version):
    app = flask.Flask(version)
    nonce = os.urandom(8).hex()

    @app.route("/me/")
    def me():
        return {"token": flask.request.headers.get("Authorization"), "user": flask.request.cookies.get("user")}

    @app.route("/login")
    def login():
        response = flask.jsonify(next=flask.url_for("me", _external=True))
        response.set_cookie("user", "ann", domain=flask.request.args.get("domain"))
        return response

    app.add_url_rule("/start", "start", lambda: flask.redirect(f"/{version}/next"))
    app.add_url_rule(f"/{version}/next", "next", lambda: flask.redirect(flask.url_for("end", _external=True)))
    app.add_url_rule(f"/{version}/end", "end", lambda: version)

    @app.route("/digest")
    def digest():
        given = flask.request.authorization
        if given and given.get("nonce") == nonce:
            return version
        return "", 401, {"WWW-Authenticate": f'Digest realm="x", nonce="{nonce}", qop="auth"'}

    @app.route("/signed")
    def signed():
        return "", 200 if flask.request.headers["Authorization"] == signature(flask.request.url) else 403

    return app


def signature(url):
    return hashlib.sha256(url.encode()).hexdigest()


def listen(port=0):
    try:
        return socket.create_server((new_host(), port))
    except OSError as error:
        pytest.skip(f"cannot listen on port {port}: {error}")


def serve_flask(site, version="v1", port=0):
    listener = site.enter_context(listen(port))
    host, port = listener.getsockname()
    server = make_server(host, port, flask_app(version), threaded=True, fd=listener.fileno())
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    site.callback(server.server_close)
    site.callback(server.shutdown)
    site.register(port, version, host)
    return host


def serve_fastapi(site, port):
    app = fastapi.FastAPI()

    @app.get("/me/")
    def me(request: fastapi.Request):
        return {"token": request.headers.get("Authorization"), "user": request.cookies.get("user")}

    @app.get("/login")
    def login(response: fastapi.Response):
        response.set_cookie("user", "ann")

    listener = site.enter_context(listen(port))
    host, port = listener.getsockname()
    server = uvicorn.Server(uvicorn.Config(app, log_config=None))
    thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
    thread.start()
    site.callback(thread.join)
    site.callback(setattr, server, "should_exit", True)
    site.register(port, "v1", host)


def test_redirects_and_digest_authentication_stay_on_their_node(site):
    serve_flask(site, "v1")
    serve_flask(site, "v2")
    session = site.view().session()

    assert {session.get("/start", timeout=LIMIT).text for _ in range(30)} == {"v1", "v2"}
    digests = {session.get("/digest", auth=HTTPDigestAuth("ann", "x"), timeout=LIMIT).text for _ in range(30)}
    assert digests == {"v1", "v2"}


@pytest.mark.parametrize("headers", [{}, {"Host": "Shop.example"}], ids=["address", "name"])
@pytest.mark.parametrize("port", [0, 80])
@pytest.mark.parametrize("serve", [serve_flask, serve_fastapi])
def test_a_redirect_to_a_trailing_slash_keeps_token_and_cookies(site, serve, port, headers):
    serve(site, port=port)
    session = site.view().session()
    session.headers.update({"Authorization": "Bearer x", **headers})
    if not headers:
        session.get("/login", timeout=LIMIT)

    response = session.get("/me", timeout=LIMIT)
    assert len(response.history) == 1
    assert response.json() == {"token": "Bearer x", "user": None if headers else "ann"}


def test_a_cookie_for_the_host_of_a_node_and_a_link_to_a_node_belong_to_the_service(site):
    host = serve_flask(site)
    session = site.view().session()

    link = session.get("/login", params={"domain": host}, timeout=LIMIT).json()["next"]
    assert link.startswith(f"http://{host}:")
    assert [session.get(url, timeout=LIMIT).json()["user"] for url in ["/me/", link]] == ["ann", "ann"]


def test_authentication_signs_the_real_url(site):
    def sign(request):
        request.headers["Authorization"] = signature(request.url)
        return request

    serve_flask(site)
    session = site.view().session()
    assert session.get("/signed?a=b", auth=sign, timeout=LIMIT).status_code == 200

    session.auth = sign
    assert session.get("/me", timeout=LIMIT).json()["token"]


def test_a_signer_runs_once_and_may_read_the_body(site):
    urls = []

    def sign(request):
        urls.append(request.url)
        request.body = request.body.read()
        return request

    serve_flask(site)
    response = site.view().session().get("/me/", data=io.BytesIO(b"text"), auth=sign, timeout=LIMIT)
    assert (urls, response.request.body, response.request.headers["Content-Length"]) == ([response.url], b"text", "4")


def test_the_hooks_of_a_program_see_no_challenge(site):
    serve_flask(site)
    session = site.view().session()
    session.hooks["response"].append(lambda response, **_: response.raise_for_status())
    assert session.get("/digest", auth=HTTPDigestAuth("ann", "x"), timeout=LIMIT).status_code == 200


def test_what_an_authentication_adds_is_sent_again(site):
    def add_key(request):
        request.prepare_url(request.url, {"key": "k"})
        request.prepare_cookies({"user": "ann"})
        return request

    serve_flask(site)
    session = site.view().session()
    session.auth = add_key
    assert session.get("/me", timeout=LIMIT).json()["user"] == "ann"
    assert session.send(session.get("/me/", timeout=LIMIT).request, timeout=LIMIT).url.endswith("/me/?key=k")
    assert session.request("GET", "/me/", None, None, None, None, None, add_key, LIMIT).json()["user"] == "ann"


def test_authentication_applies_when_a_request_is_prepared_and_can_be_overridden(site):
    tokens = iter(["first", "second"])

    def bearer(request):
        request.headers["Authorization"] = next(tokens)
        return request

    serve_flask(site)
    session = site.view().session()
    session.auth = bearer
    prepared = session.prepare_request(requests.Request("GET", "/me/"))
    response = session.send(prepared.copy(), timeout=LIMIT)
    assert (prepared.headers["Authorization"], response.json()["token"]) == ("first", "first")

    prepared.headers["Authorization"] = "refreshed"
    response = session.send(prepared, timeout=LIMIT)
    assert pickle.loads(pickle.dumps(response)).json()["token"] == "refreshed"
    assert next(tokens) == "second"


def test_a_request_for_a_named_node_goes_to_no_other(site):
    site.serve()
    site.register(1)
    view = site.view().wait()
    with pytest.raises(requests.ConnectionError):
        view.session().get("http://127.0.0.1:1/", timeout=LIMIT)


def test_connections_to_nodes_that_are_gone_are_closed(site):
    def connections_to(port):
        with open("/proc/net/tcp") as table:
            return sum(f":{port:04X} 01 " in line for line in table)

    old = site.serve().server_port
    view = site.view()
    session = view.session()
    session.get("/", timeout=LIMIT)
    assert connections_to(old) == 1

    new = site.serve("v2").server_port
    site.cluster.call("upstream/node/deregister", {"ns": site.ns, "host": "127.0.0.1", "port": old})
    eventually(lambda: [node.port for node in view.nodes], [new])
    session.get("/", timeout=LIMIT)
    wait_until("the old connection is closed", lambda: connections_to(old) == 0)
    assert connections_to(new) == 1
