"""A cluster with all adapters and DNS, and small web services to register in it."""

import subprocess
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import requests
from launcher import TIMEOUT_SECONDS, Cluster, new_host

ADAPTERS = "consul,envoy,nacos,prometheus,traefik"
DNS_PORT = 15053


def versions(url, count=200):
    """Counts the responses to GETs by their body."""
    with requests.Session() as session:
        return Counter(session.get(url, timeout=TIMEOUT_SECONDS).text for _ in range(count))


def dig(server, name, kind, *options):
    command = ["dig", f"@{server}", "-p", str(DNS_PORT), "+tries=3", "+time=5", *options, name, kind]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


class Service:
    """Responds with its version. `/health` responds with `health`, and `/to/URL` redirects."""

    def __init__(self, version, host=None, port=0):
        self.version = version
        self.health = 200
        self.checks = []
        service = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                is_check = self.path.startswith("/health")
                if is_check:
                    service.checks.append((self.path, self.headers))
                if self.path.startswith("/to/"):
                    self.send_response(302)
                    self.send_header("Location", self.path.removeprefix("/to/"))
                else:
                    self.send_response(service.health if is_check else 200)
                self.send_header("Content-Length", str(len(version)))
                self.end_headers()
                self.wfile.write(version.encode())

            def do_POST(self):
                self.do_GET()

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer((host or new_host(), port), Handler)
        self.host, self.port = self._server.server_address
        self.address = f"{self.host}:{self.port}"
        threading.Thread(target=self._server.serve_forever, args=(0.1,), daemon=True).start()

    def close(self):
        self._server.shutdown()
        self._server.server_close()


class AdapterCluster(Cluster):
    def member_flags(self, index):
        dns = {"--listen-dns": f"{self.hosts[index]}:{DNS_PORT}", "--dns-zones": "kenger,consul"}
        return super().member_flags(index) | dns | {"--adapters": ADAPTERS}

    def gateway(self, namespace, host=None, flags=()):
        host = host or new_host()
        return super().gateway(namespace, host, [f"--dns={host}:{DNS_PORT}", *flags])

    def service(self, version, **address):
        service = Service(version, **address)
        self.callback(service.close)
        return service

    def register(self, namespace, service, weight=100, **metadata):
        node = {"ns": namespace, "host": service.host, "port": service.port, "weight": weight, "ttl_seconds": 3600}
        self.call("upstream/node/register", {**node, "metadata": {"version": service.version, **metadata}})

    def drain(self, namespace, host, port):
        """Also succeeds for the last node, unlike `kengerctl`."""
        self.call("upstream/node/drain", {"ns": namespace, "host": host, "port": port})

    def nodes(self, namespace):
        """Returns the nodes by their address."""
        listed = self.call("upstream/node/list")
        return {f"{node['host']}:{node['port']}": node for node in listed if node["ns"] == namespace}
