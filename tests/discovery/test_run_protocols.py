"""`kenger run` checks its program by the protocol of the policy."""

import shutil
import subprocess
import sys
import time

import pytest
from launcher import ADMIN_TOKEN, Cluster, environment, eventually, new_host

PORT = 15443
#: Has a health service if the file exists, and serves once that is not empty.
GRPC = """
import concurrent.futures, os, sys, grpc
address, path = sys.argv[1:]
check = grpc.unary_unary_rpc_method_handler(lambda *_: b"\\x08\\x01" if os.path.getsize(path) else b"\\x08\\x02")
handlers = [grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": check})]
server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), handlers if os.path.exists(path) else [])
server.add_insecure_port(address)
server.start()
server.wait_for_termination()
"""
HTTPS = """
import http.server, ssl, sys
host, port, pem = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(pem + ".crt", pem + ".key")
server = http.server.HTTPServer((host, int(port)), http.server.SimpleHTTPRequestHandler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
TCP = """
import socket, sys
server = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    server.accept()[0].close()
"""


@pytest.fixture
def own(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        cluster.ctl("ns", "add", "app")
        yield cluster


def run(cluster, host, *program):
    variables = environment(KENGER_ENDPOINTS=cluster.api, KENGER_TOKEN=ADMIN_TOKEN)
    flags = ["--ns=app", f"--host={host}", f"--port={PORT}"]
    cluster.spawn("run", cluster.kenger, "run", *flags, "--", sys.executable, "-c", *program, env=variables)


def count(cluster):
    return len(cluster.call("upstream/node/list"))


@pytest.mark.parametrize("flags", [[], ["--health-grpc"]])
def test_a_grpc_server_registers_once_it_serves(own, flags):
    host, status = new_host(), own.directory / "status"
    status.touch()
    own.ctl("policy", "set", "app", "--protocol", "h2c", *flags)
    run(own, host, GRPC, f"{host}:{PORT}", status)

    eventually(lambda: "NOT_SERVING" in own.log_tail("run"))
    assert count(own) == 0
    status.write_text("serving")
    eventually(lambda: count(own), 1)


def test_a_grpc_server_without_a_health_service_registers_once_the_policy_names_its_protocol(own):
    host = new_host()
    run(own, host, GRPC, f"{host}:{PORT}", own.directory / "missing")
    eventually(lambda: "--protocol h2c" in own.log_tail("run"))
    own.ctl("policy", "set", "app", "--protocol", "h2c")
    eventually(lambda: count(own), 1)


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_a_tls_server_registers_if_gateways_would_trust_it(own):
    host, pem = new_host(), own.directory / "node"
    subject = ["-subj", "/CN=app.test", "-addext", "subjectAltName=DNS:app.test", "-days", "2"]
    files = ["-keyout", f"{pem}.key", "-out", f"{pem}.crt"]
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, *files], check=True)
    own.ctl(
        "policy", "set", "app", "--protocol", "https", "--node-ca-file", f"{pem}.crt", "--server-name", "other.test"
    )
    run(own, host, HTTPS, host, str(PORT), pem)

    eventually(lambda: "certificate" in own.log_tail("run"))
    time.sleep(1)
    assert count(own) == 0
    own.ctl("policy", "set", "app", "--server-name", "app.test")
    eventually(lambda: count(own), 1)


def test_a_tcp_server_registers_when_it_listens(own):
    host = new_host()
    own.ctl("policy", "set", "app", "--protocol", "tcp")
    run(own, host, TCP, host, str(PORT))
    eventually(lambda: count(own), 1)
