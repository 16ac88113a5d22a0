"""Kenger's own clients reach the registry at `https://HOST/registry`, through nginx."""

import json
import shutil
import subprocess
import sys

import pytest
from launcher import ADMIN_PORT, ADMIN_TOKEN, KENGER, PROXY_PORT, Cluster, environment, eventually, fetch, new_host

HTTPS_PORT = 15443
NGINX = shutil.which("nginx", path="/usr/sbin:/usr/bin")

pytestmark = pytest.mark.skipif(not NGINX, reason="nginx is not installed")


def start_proxy(cluster, member):
    """Returns the variables with which a client reaches the member through nginx."""
    host = new_host()
    openssl = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=a"
    extensions = ["-addext", f"subjectAltName=IP:{host}", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*openssl.split(), *extensions], cwd=cluster.directory, check=True, capture_output=True)

    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    (cluster.directory / "nginx.conf").write_text(f"""
        daemon off; pid pid; events {{}}
        http {{
            access_log off; {paths}
            server {{
                listen {host}:{HTTPS_PORT} ssl; ssl_certificate cert; ssl_certificate_key key;
                location /registry/ {{ proxy_pass {member}/; }}
            }}
        }}""")
    cluster.spawn("nginx", NGINX, "-p", cluster.directory, "-c", "nginx.conf", "-e", "stderr")
    return {
        "KENGER_ENDPOINTS": f"https://{host}:{HTTPS_PORT}/registry",
        "KENGER_CA_FILE": str(cluster.directory / "cert"),
        "KENGER_TOKEN": ADMIN_TOKEN,
    }


def ctl(variables, *words):
    command = [KENGER, "ctl", *words]
    return subprocess.run(command, env=environment(**variables), capture_output=True, text=True, check=False)


def test_kengerctl_a_gateway_and_a_service_use_only_the_proxy(tmp_path):
    with Cluster(tmp_path) as cluster:
        # A follower redirects the gateway's feed to the leader's own address.
        variables = start_proxy(cluster, cluster.urls[(cluster.leader() + 1) % 3])
        url = variables["KENGER_ENDPOINTS"]
        eventually(lambda: "3 of 3 reachable" in ctl(variables, "cluster", "status").stdout)

        pinned = {"KENGER_ENDPOINTS": url, "KENGER_TOKEN": cluster.token("pinned", "admin")}
        assert "--ca-file" in ctl(pinned, "ns", "add", "web").stderr
        assert ctl(variables | pinned, "ns", "add", "web").returncode == 0

        host = new_host()
        options = {"env": environment(**variables), "cwd": tmp_path}
        listeners = [f"--listen={host}:{PROXY_PORT}=web", f"--admin={host}:{ADMIN_PORT}"]
        files = ["--cache-file=off", "--members-file=members.json"]
        cluster.spawn("gateway", KENGER, "gateway", f"--registry={url}/", *listeners, *files, **options)
        (tmp_path / "page").write_text("served")
        node = ["--namespace=web", f"--host={host}", "--port=15444", "--health-path=/page"]
        server = [sys.executable, "-m", "http.server", "--bind", host, "15444"]
        service = cluster.spawn("service", KENGER, "run", *node, "--", *server, **options)

        def relayed_nodes():
            return len(json.loads(fetch(f"{host}:{ADMIN_PORT}", "/api/upstream/node/list?ns=web"))["data"])

        try:
            eventually(lambda: fetch(f"{host}:{PROXY_PORT}", "/page"), b"served")
            assert relayed_nodes() == 1
        finally:
            service.terminate()
        eventually(relayed_nodes, 0)
        for name in ["gateway", "service"]:
            assert not [api for api in cluster.apis if api in cluster.log_tail(name)]
