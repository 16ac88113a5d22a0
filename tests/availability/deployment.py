"""Members whose disks can hang, a gateway with its own name server, and nginx."""

import json
import shutil
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import pytest
from launcher import ADMIN_PORT, ADMIN_TOKEN, PROXY_PORT, ROOT, Cluster, environment, eventually, fetch, new_host
from servers import PORT, NameServer, WebServer

# Any source after `dns` hides its failure. The last one does so on machines without `myhostname`.
NSSWITCH = "hosts: files dns myhostname files\n"
WITH_RESOLVER = 'for file in resolv.conf nsswitch.conf; do mount --bind "$0/$file" "/etc/$file"; done; exec "$@"'
REQUEST_TIMEOUT_SECONDS = 30

# The most forgiving settings: no server is ever taken out, and a sick one's requests are retried.
NGINX_SERVICE = """
upstream {name} {{ {servers} }}
server {{
    listen {address};
    location / {{ proxy_pass http://{name}; proxy_next_upstream error timeout http_500; }}
}}
"""


def get(address):
    """Returns the name of the server, or None if the request has failed."""
    with closing(HTTPConnection(address, timeout=REQUEST_TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/")
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None


class Deployment(Cluster):
    """No node goes offline during a test."""

    def __init__(self, directory, size=1, name_server="127.0.0.53"):
        super().__init__(directory, "--node-ttl=1h", "--node-delete-after=2h", "--adapters=consul,nacos", size=size)
        self.name_server = NameServer(name_server)
        self.admin = f"{new_host()}:{ADMIN_PORT}"
        #: The disks of the members hang while this file exists.
        self.hang_file = directory / "disks-hang"
        self._library = directory / "slow_fsync.so"
        source = ROOT / "tests/harness/src/machine/slow_fsync.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self._library, source], check=True)

    def start_member(self, index):
        variables = environment(LD_PRELOAD=str(self._library), HUNG_FSYNC_FILE=str(self.hang_file))
        command = [self.kenger, "serve", *self.member_arguments(index)]
        self.members[index] = self.spawn(f"member-{index}", *command, env=variables)

    def server(self, name, **options):
        server = WebServer(name, **options)
        server.open()
        self.callback(server.close)
        return server

    def register(self, namespace, host, **fields):
        self.call("upstream/node/register", {"ns": namespace, "host": host, "port": PORT, **fields})

    def start_gateway(self, *namespaces):
        """Returns the address for each namespace, once all nodes have passed a check. They are checked each second."""
        (self.directory / "resolv.conf").write_text(
            f"nameserver {self.name_server.host}\noptions timeout:2 attempts:1\n"
        )
        (self.directory / "nsswitch.conf").write_text(NSSWITCH)
        addresses = {namespace: f"{new_host()}:{PROXY_PORT}" for namespace in namespaces}

        flags = [f"--listen={address}={namespace}" for namespace, address in addresses.items()]
        flags += [f"--registry={','.join(self.urls)}", f"--token={ADMIN_TOKEN}", f"--admin={self.admin}"]
        flags += ["--cache-file=off", "--health-interval=1s", "--health-timeout=1s"]
        wrapper = ["unshare", "--mount", "sh", "-ec", WITH_RESOLVER, self.directory]
        self.spawn("gateway", *wrapper, self.kenger, "gateway", *flags)

        for namespace in namespaces:
            eventually(lambda namespace=namespace: set(self.check_statuses(namespace)), {200})
        return addresses

    def check_statuses(self, namespace):
        """Returns the status of each node's last health check, or None for a node that has not responded."""
        return [node.get("check_status") for node in json.loads(fetch(self.admin, f"/health?ns={namespace}"))["nodes"]]

    def start_nginx(self, services):
        """Takes the servers of each service, and returns its address."""
        nginx = shutil.which("nginx") or pytest.skip("needs nginx")
        addresses = {name: f"{new_host()}:{PROXY_PORT}" for name in services}

        blocks = ""
        for name, servers in services.items():
            listed = "".join(f"server {server.host}:{PORT} max_fails=0;" for server in servers)
            blocks += NGINX_SERVICE.format(name=name, servers=listed, address=addresses[name])
        settings = self.directory / "nginx.conf"
        settings.write_text(
            f"daemon off; pid nginx.pid; error_log stderr; events {{}} http {{ access_log off; {blocks} }}"
        )

        self.spawn("nginx", nginx, "-p", self.directory, "-c", settings)
        eventually(lambda: all(map(get, addresses.values())))
        return addresses
