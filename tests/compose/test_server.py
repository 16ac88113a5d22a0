"""The unchanged Compose files on an ordinary server: with IPv6, several projects, a VPN and a private domain."""

import json
import re
import shlex

import pytest
from cloud import FILES, ROUTER, Cloud, inside
from launcher import ROOT, Processes, eventually
from stack import APPS, IMAGE, SERVERS, key_and_certificate, run, service

SERVER_V6 = "2001:db8::2"
OUTSIDER_V6 = "2001:db8::1"
PRIVATE = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7"
OFFICE = "198.51.100.1"
STRANGER = "203.0.113.9"


@pytest.fixture(scope="module")
def server(containerd_store):
    with Cloud() as cloud:
        server = cloud.add_machine(1)
        server.sh(f"ip address add {SERVER_V6}/64 dev uplink nodad")
        run(*inside(ROUTER), "ip", "address", "add", f"{OUTSIDER_V6}/64", "dev", "to1", "nodad")
        for address in [OFFICE, STRANGER]:
            run(*inside(ROUTER), "ip", "address", "add", address, "dev", "lo")
        server.sh("docker compose up -d")
        yield server


def manual(page, word, language="sh"):
    """Returns the code block of the manual that contains a word."""
    blocks = re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    [block] = [block for block in blocks if word in block]
    return block


def up(server, project, **services):
    file = json.dumps({"services": services, "networks": {"kenger": {"external": True}}})
    server.sh(f"echo {shlex.quote(file)} | docker compose -p {project} -f - up -d --remove-orphans")


def status(server):
    return " ".join(server.kenger("ctl cluster status || true").split())


def visit(host, address, *flags):
    """Returns the status that a client outside the machine gets."""
    curl = ["curl", "-s", "--noproxy", "*", "--max-time", "30", "-o", "/dev/null", "-w", "%{http_code}", *flags]
    command = shlex.join([*curl, "--connect-to", f"::{address}:", f"http://{host}/"])
    return int(run(*inside(ROUTER), "sh", "-c", f"{command} || true").stdout)


def test_the_public_token_works_only_without_the_file_for_servers(server):
    def exit_code():
        return int(server.kenger("ctl node list demo --token change-me >/dev/null 2>&1 && echo 0 || echo $?"))

    assert exit_code() == 77

    # A trial has come first, and its members still run.
    server.sh("docker compose down --volumes; docker compose -f docker-compose.yml up -d")
    eventually(exit_code, 0)
    server.sh("docker compose up -d")
    eventually(exit_code, 77)
    eventually(lambda: "3 of 3 reachable" in status(server))


def test_a_missing_certificate_is_a_problem_that_the_recipe_for_lego_solves(server, tmp_path):
    host = "wiki.home.example.com"
    up(server, "wiki", wiki=service("nginx", "wiki", {"kenger.route": host}))
    eventually(lambda: f"{host} requires HTTPS" in status(server))
    assert re.search("acme enable.*cert add.*--allow-http", status(server))
    assert visit(host, server.local) == 503

    pem = tmp_path / "pebble.pem"
    pem.write_text(key_and_certificate("localhost"))
    settings = {"listenAddress": "127.0.0.1:14000", "certificate": str(pem), "privateKey": str(pem)}
    (tmp_path / "pebble.json").write_text(json.dumps({"pebble": settings}))
    provider = tmp_path / "provider"
    provider.write_text('#!/bin/sh\ncurl -s -d "{\\"host\\": \\"$2\\", \\"value\\": \\"$3\\"}" 127.0.0.1:8055/set-txt')
    provider.chmod(0o755)

    local = "--server https://localhost:14000/dir --dns exec --dns.resolvers 127.0.0.1:8053 --dns.disable-cp"
    script = manual("docs/https.md", "lego").replace("--dns cloudflare", local)
    assert local in script
    script = f"export LEGO_CA_CERTIFICATES={pem} EXEC_PATH={provider}\n{script}"

    def serial_after(script):
        server.sh(script)
        serial = server.sh("openssl x509 -noout -serial < ~/.lego/certificates/_.home.example.com.crt")
        served = f"openssl s_client -connect {server.local}:443 -servername {host} | openssl x509 -noout -serial"
        return eventually(lambda: server.sh(f"{served} || true"), serial)

    with Processes(tmp_path) as processes:
        here = [*inside(server.namespace), "env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0"]
        processes.spawn("dns", *here, "pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01=")
        processes.spawn("pebble", *here, "pebble", f"-config={tmp_path}/pebble.json", "-dnsserver=127.0.0.1:8053")
        eventually(lambda: len(server.sh("ss -Hltn sport :14000 or sport :8055").splitlines()), 2)

        first = serial_after(script)
        assert serial_after(script) == first
        assert serial_after(script.replace('"$action"', '"$action" --days 9999 --no-random-sleep')) != first
    assert f"{host} requires HTTPS" not in status(server)


def test_a_tunnel_container_is_a_problem_that_the_recipe_solves(server):
    def start(*files):
        server.configure(f"COMPOSE_FILE={':'.join([FILES, *files])}")
        server.sh("docker compose up -d --remove-orphans")

    def through_tunnel(host, source, *flags):
        return visit(f"{host}:8000", server.local, "--interface", source, *flags)

    recipe = manual("docs/compose-files.md", "cloudflared", "yaml")
    assert recipe == manual("docs/zh-CN/compose-files.md", "cloudflared", "yaml")
    nginx = {"image": SERVERS, "command": "nginx -c /apps/tunnel.conf", "volumes": [f"{APPS}:/apps:ro"]}
    files = {
        "tunnel.yml": recipe,
        "nginx.yml": json.dumps({"services": {"tunnel": nginx | {"ports": ["8000:8000"]}}}),
        "untrusted.yml": json.dumps({"services": {"gateway": {"environment": {"KENGER_GATEWAY_TRUSTED_PROXIES": ""}}}}),
        "secure.pem": key_and_certificate("secure.test"),
    }
    for name, text in files.items():
        (server.clone / name).write_text(text)
    server.kenger("ctl cert add - < secure.pem")
    server.kenger("ctl route set secure.test demo")
    server.kenger(f"ctl route set staff.test demo --yes --allow-http --allow-from {PRIVATE},{OFFICE}")

    start("tunnel.yml", "nginx.yml", "untrusted.yml")
    eventually(lambda: through_tunnel("staff.test", OFFICE), 200)
    assert through_tunnel("staff.test", STRANGER) == 403
    eventually(lambda: through_tunnel("secure.test", STRANGER), 308)
    eventually(lambda: re.search(r"add 10\.254\.0\.\d+ to `trusted_proxies`", status(server)))

    start("tunnel.yml", "nginx.yml")
    eventually(lambda: through_tunnel("secure.test", STRANGER), 200)
    eventually(lambda: "trusted_proxies" not in status(server))
    forged = ["-H", f"X-Forwarded-For: {OFFICE}"]
    assert through_tunnel("staff.test", OFFICE) == 200
    assert [through_tunnel("staff.test", STRANGER, *flags) for flags in [[], forged]] == [403, 403]
    assert visit("staff.test", server.local, "--interface", STRANGER, *forged) == 403
    assert visit("staff.test", server.local, "--interface", OFFICE) == 200
    assert server.sh(f"curl -so /dev/null -w %{{http_code}} {shlex.join(forged)} -H Host:staff.test 127.0.0.1") == "403"
    start()


def test_a_vpn_that_masquerades_its_peers_is_named_as_a_cause(server):
    # This is the effect of Tailscale's `--snat-subnet-routes`.
    masquerade = f"POSTROUTING --table nat --source {OFFICE} --jump MASQUERADE"
    server.kenger(f"ctl route set peers.test demo --yes --allow-http --allow-from {OFFICE}")

    def peer():
        return visit("peers.test", server.local, "--interface", OFFICE)

    eventually(peer, 200)
    server.sh(f"iptables --insert {masquerade}")
    assert peer() == 403
    cure = manual("docs/compose-files.md", "tailscale").removeprefix("sudo ").strip()
    eventually(lambda: cure in status(server))

    server.sh(f"iptables --delete {masquerade}")
    assert peer() == 200


def test_an_ipv6_outsider_never_passes_for_a_private_client(server):
    def allow(networks, *flags):
        server.kenger(f"ctl route set inner.test demo -y --allow-http --wait --allow-from {networks} {' '.join(flags)}")

    def outsider(*flags):
        return visit("inner.test", f"[{SERVER_V6}]", *flags)

    def restart_gateway(files, proxies=""):
        extra = {"services": {"gateway": {"environment": {"KENGER_GATEWAY_TRUSTED_PROXIES": proxies}}}}
        (server.clone / "extra.yml").write_text(json.dumps(extra))
        server.configure(f"COMPOSE_FILE={files}:extra.yml")
        server.sh("docker compose up -d")
        eventually(lambda: visit("inner.test", server.local), 200)

    allow(PRIVATE)
    eventually(lambda: visit("inner.test", server.local), 200)
    assert outsider() == 403
    bridge = eventually(lambda: re.search(r"ipv6\.yml.* exactly (\S+)", status(server)))[1]
    allow(bridge)
    assert outsider() == 200
    allow("off", "--maintenance", "--maintenance-allow-from", PRIVATE)
    assert (outsider(), visit("inner.test", server.local)) == (503, 200)

    allow(PRIVATE, "--maintenance=off")
    for proxies, expected in [(PRIVATE, 403), (bridge, 200)]:
        restart_gateway(FILES, proxies)
        assert outsider("-H", "X-Forwarded-For: 10.0.0.1") == expected
        assert outsider() == 403

    allow(f"{PRIVATE},{OFFICE},{bridge}")
    restart_gateway(FILES, PRIVATE)
    assert [outsider("-H", f"X-Forwarded-For: {client}") for client in [OFFICE, STRANGER]] == [200, 403]
    allow(PRIVATE)

    shared = server.sh("docker network inspect --format={{.Id}} kenger")
    restart_gateway(f"{FILES}:docker-compose.ipv6.yml")
    eventually(outsider, 403)
    allow(OUTSIDER_V6)
    assert (outsider(), visit("inner.test", server.local)) == (200, 403)
    assert server.sh("docker network inspect --format={{.Id}} kenger") == shared


def test_a_name_of_another_project_is_a_problem_until_a_remedy_is_applied(server):
    def call(name):
        return server.sh(f"docker exec shop-shop-1 curl -s {name}:8000 || true")

    own = service("php", "own", networks=["default"]) | {"labels": {}}
    shop = service("php", "shop")
    up(server, "bank", backend=service("php", "bank"))
    up(server, "shop", shop=shop, backend=own, agent=own)
    eventually(lambda: call("backend"), "bank")
    eventually(lambda: "bank-backend-1 of another project instead of shop-backend-1" in status(server))
    eventually(lambda: "kenger-agent-1 of another project instead of shop-agent-1" in status(server))

    preferring = shop | {"networks": {"default": {"gw_priority": 1}, "kenger": {}}}
    for caller, name in [(preferring, "backend"), (shop, "shop-backend")]:
        up(server, "shop", shop=caller, **{name: own})
        eventually(lambda name=name: call(name), "own")
        eventually(lambda: "another project" not in status(server))


def test_the_rolling_upgrade_of_an_old_compose_stops_each_member_once(server, old_compose):
    server.sh(f"echo 'FROM {IMAGE}\nLABEL next=yes' | DOCKER_BUILDKIT=0 docker build --tag kenger:next -")
    server.configure("KENGER_IMAGE=kenger:next")

    def runs():
        return set(server.sh("docker inspect -f {{.State.StartedAt}} $(docker ps -qf name=member)").split())

    restarted = []
    get = "get() { curl --fail --silent --retry 90 --retry-delay 1 --retry-all-errors $1; }"
    for line in re.findall(r"docker compose up.*", manual("docs/compose.md", "git pull")):
        before = runs()
        server.sh(f"{get}\n{line.removesuffix('&&')}")
        restarted.append(len(before - runs()))
    assert restarted == [1, 1, 1, 0]


def test_a_port_on_the_address_of_a_vpn_survives_a_reboot_with_the_tutorials_setting(server):
    vpn = "10.9.1.99"

    def reboot():
        server.stop_engine()
        server.sh(f"ip address delete {vpn}/24 dev uplink")
        server.start_engine()
        server.sh(f"ip address add {vpn}/24 dev uplink")

    server.sh(f"ip address add {vpn}/24 dev uplink")
    server.edit_shop("v1", restart="always")
    server.sh(f"cd shop; sed -i s/{server.local}::/{vpn}:8000:/ compose.yaml; docker compose up -d --remove-orphans")
    reboot()
    eventually(lambda: re.search("shop-web-1 did not start.*ip_nonlocal_bind", status(server)))

    server.sh(manual("docs/compose.md", "sysctl").replace("sudo ", "").replace("/etc/sysctl.d", "."))
    server.sh("cd shop; docker compose up -d --force-recreate web")
    reboot()
    eventually(lambda: visit("any:8000", vpn), 200)
    assert visit("any:8000", server.local) == 0
