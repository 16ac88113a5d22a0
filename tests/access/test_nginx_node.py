"""nginx is a node, and sends its visitors' requests back to the gateway, for a route that only this machine may use."""

import http.client
import shutil
from contextlib import closing

import pytest
from launcher import ADMIN_TOKEN, PROXY_PORT, TIMEOUT_SECONDS, Cluster, eventually, new_host

LOCALHOST = "127.0.0.1"
NGINX = "127.0.0.2"
VISITOR = "127.0.0.99"
STRANGER = "203.0.113.9"
HTTP_PORT = PROXY_PORT + 2
PROGRAM = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    server {{
        listen {host}:8000;
        proxy_set_header Host api.internal;
        location / {{ return 200; }}
        location /plain {{ proxy_pass http://{host}:{port}/; }}
        location /bound {{ proxy_pass http://{host}:{port}/; proxy_bind {source}; }}
        location /anonymous {{
            proxy_pass http://{host}:{port}/;
            proxy_set_header Host api.internal;
            proxy_set_header X-Forwarded-For "";
            proxy_set_header X-Real-IP "";
        }}
    }}
}}
"""


@pytest.mark.skipif(not PROGRAM, reason="needs nginx")
@pytest.mark.parametrize("flags", [[], [f"--trusted-proxies={LOCALHOST}"]], ids=["default", "trusted tunnel"])
def test_a_node_at_a_listed_loopback_address_passes_but_no_tunnel(tmp_path, flags):
    host = new_host()

    def visit(site, path, source, named=None):
        with closing(http.client.HTTPConnection(host, HTTP_PORT, TIMEOUT_SECONDS, (source, 0))) as connection:
            connection.request("GET", path, headers={"Host": site} | ({"X-Forwarded-For": named} if named else {}))
            return connection.getresponse().status

    with Cluster(tmp_path, size=1) as cluster:
        (tmp_path / "nginx.conf").write_text(CONFIG.format(host=host, port=HTTP_PORT, source=NGINX))
        cluster.spawn("nginx", PROGRAM, "-e", "stderr", "-p", tmp_path, "-c", "nginx.conf")
        cluster.call("upstream/node/register-static", {"ns": "front", "host": host, "port": 8000})
        demo = [f"--listen={host}:8001", f"--registry={cluster.urls[0]}", f"--token={ADMIN_TOKEN}"]
        cluster.spawn("demo", cluster.kenger, "demo-service", "--version=v1", *demo)
        cluster.ctl("route", "set", "shop.test", "front")
        cluster.ctl("route", "set", "api.internal", "demo", f"--allow-from={LOCALHOST},{NGINX}")
        cluster.gateway("demo", host, [f"--http={host}:{HTTP_PORT}", *flags])
        eventually(lambda: [visit(site, "/", LOCALHOST) for site in ["shop.test", "api.internal"]], [200, 200])

        assert visit("shop.test", "/bound", VISITOR) == 200
        assert visit("shop.test", "/bound", LOCALHOST, STRANGER) == 200, "through a tunnel, and then through nginx"
        assert visit("shop.test", "/anonymous", VISITOR) == 200

        # Without its own address, nginx looks like a tunnel.
        assert visit("shop.test", "/plain", VISITOR) == 403
        assert visit("api.internal", "/", LOCALHOST, STRANGER) == 403
        assert visit("api.internal", "/", LOCALHOST, f"{NGINX}, {STRANGER}") == 403
        assert visit("api.internal", "/", VISITOR, NGINX) == 403
