"""Requests that have waited for a node do not overwhelm it when it returns."""

import json
import shutil
import threading
import time
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from launcher import ADMIN_PORT, PROXY_PORT, TIMEOUT_SECONDS, Cluster, eventually, fetch

REQUESTS = 150
NGINX = """
daemon off; pid nginx.pid; error_log stderr;
events { worker_connections 128; }
http { access_log off; server { listen 127.0.0.1:8000; location / { proxy_pass http://127.0.0.1:8001; } } }
"""


class Application(BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.2)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = REQUESTS


def test_an_nginx_with_few_connections_serves_them_all(tmp_path):
    nginx = shutil.which("nginx") or pytest.skip("needs nginx")
    (tmp_path / "nginx.conf").write_text(NGINX)

    with Server(("127.0.0.1", 8001), Application) as application, Cluster(tmp_path, size=1) as cluster:
        threading.Thread(target=application.serve_forever, daemon=True).start()
        cluster.callback(application.shutdown)
        cluster.spawn("nginx", nginx, "-p", tmp_path, "-c", tmp_path / "nginx.conf")
        eventually(lambda: fetch("127.0.0.1:8000", "/"), b"")
        cluster.ctl("ns", "add", "shop")
        cluster.ctl("policy", "set", "shop", "--hold-timeout=1h")
        host, _ = cluster.gateway("shop")

        clients = [HTTPConnection(host, PROXY_PORT, timeout=TIMEOUT_SECONDS) for _ in range(REQUESTS)]
        for client in clients:
            cluster.enter_context(closing(client)).request("POST", "/")
        admin = f"{host}:{ADMIN_PORT}"
        eventually(lambda: json.loads(fetch(admin, "/config"))["namespaces"]["shop"]["held_requests"], REQUESTS)

        cluster.ctl("node", "register", "shop", "127.0.0.1:8000", "--ttl=600")
        assert Counter(client.getresponse().status for client in clients) == {200: REQUESTS}
