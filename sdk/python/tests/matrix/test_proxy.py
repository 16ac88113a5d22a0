"""A registry that nginx serves at `https://HOST/registry`."""

from pathlib import Path

import pytest
from conftest import LIMIT, TOKEN, free_port
from launcher import Cluster, eventually
from test_tls import authority
from urllib3.util import connection

from kengerkit import KengerClient, ServiceRegistry

NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:%d ssl; ssl_protocols TLSv1.3; ssl_certificate leaf.pem; ssl_certificate_key leaf.key;
        location /registry/ { proxy_pass %s/; }
    }
}
"""


def test_every_call_goes_through_the_proxy(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ca = authority(tmp_path / "ca.pem")
    ca.server()
    port = free_port()
    follower = cluster.urls[cluster.leader() - 1]
    (tmp_path / "nginx.conf").write_text(NGINX % (port, follower))
    cluster.spawn("nginx", "/usr/sbin/nginx", "-e", "stderr", "-p", tmp_path, "-c", "nginx.conf")

    url = f"https://127.0.0.1:{port}/registry"
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ca.file))
    monkeypatch.setenv("KENGER_ENDPOINTS", f"{url}/, {url}")
    monkeypatch.setenv("KENGER_TOKEN", TOKEN)
    clients = [
        KengerClient(url),
        KengerClient.from_env(),
        KengerClient([f"{url}/"], cluster.token("pinned", "admin"), ca_file=ca.file),
        KengerClient(url.removeprefix("https://"), ca_file=ca.file),
    ]

    dialed = set()
    connect = connection.create_connection

    def record(address, *arguments, **options):
        dialed.add(address)
        return connect(address, *arguments, **options)

    monkeypatch.setattr(connection, "create_connection", record)
    for index, client in enumerate(clients):
        use(client, f"name{index}")
    assert dialed == {("127.0.0.1", port)}


def use(client: KengerClient, name: str) -> None:
    with client.discover(name) as view, client.config.watch(name) as config:
        client.config.set(name, "value")
        assert client.config.get(name) == "value"
        eventually(lambda: config.get(name), "value", LIMIT)

        service = ServiceRegistry(client, name, free_port(), "127.0.0.1")
        service.start()
        eventually(lambda: len(view.nodes), 1, LIMIT)
        assert service.heartbeat()
        service.stop()
        eventually(lambda: view.nodes, [], LIMIT)
