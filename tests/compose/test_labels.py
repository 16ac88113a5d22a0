"""The Compose files and the agent, with a real engine and unmodified servers."""

import json
import os
import random
from contextlib import ExitStack, closing

from launcher import eventually
from stack import APPS, PREFIX, SERVERS, SOCKET, Kenger, Project, docker, run, service


def test_one_service_builds_the_image_and_only_the_agent_has_the_socket(kenger):
    services = json.loads(kenger.compose("--profile=*", "config", "--format=json"))["services"]
    assert [name for name, service in services.items() if "build" in service] == ["secrets"]
    assert [name for name, service in services.items() if "docker.sock" in str(service)] == ["agent"]
    assert "docker.sock" not in kenger.compose("config", env=os.environ | {"COMPOSE_PROFILES": ""})


def test_an_image_from_a_registry_is_pulled(project, tmp_path):
    settings = "{version: 0.1, storage: {inmemory: {}}, http: {addr: ':5000'}}"
    command = ["sh", "-c", f'echo "{settings}" > /settings.yml; exec docker-registry serve /settings.yml']
    project.up(registry={"image": SERVERS, "command": command, "ports": ["127.0.0.1::5000"]})
    eventually(lambda: "listening on" in project.compose("logs"))

    image = project.compose("port", "registry", "5000") + "/kenger:pulled"
    run("tar", "-cf", tmp_path / "image.tar", "-C", APPS, ".")
    docker("import", tmp_path / "image.tar", image)
    docker("push", image)
    docker("rmi", image)

    with closing(Kenger(tmp_path, "pulled")) as fresh:
        fresh.compose("--file=docker-compose.yml", "up", "--no-start", env=os.environ | {"KENGER_IMAGE": image})
        assert len(fresh.ids()) == 8
    docker("rmi", image)


def test_a_container_is_a_node_from_when_it_is_ready_until_it_stops(kenger, project):
    project.up(
        nginx=service("nginx", "static"),
        php=service("php", "checked", healthcheck={"test": "test -e /ready", "interval": "1s"}),
        redis=service("redis", "cache", {"kenger.health": "tcp", "kenger.route": ""}),
        apart=service("php", "apart", networks=["default"]),
    )
    project.compose("run", "-d", "nginx")
    kenger.await_response("static", "nginx")
    kenger.expect("cache", project.ids("redis"))
    eventually(lambda: "HEALTHCHECK fails" in kenger.ctl("cluster", "status"))
    assert "apart-1 shares no network with the gateway" in kenger.ctl("cluster", "status")
    assert kenger.nodes("checked") == {}

    [(nginx, node)] = kenger.nodes("static").items()
    docker("kill", "--signal=HUP", nginx)
    project.compose("exec", "-T", "php", "touch", "/ready")
    kenger.await_response("checked", "checked")
    docker("network", "connect", PREFIX, *project.ids("apart"))
    kenger.await_response("apart", "apart")
    assert kenger.nodes("static")[nginx]["mod_revision"] == node["mod_revision"]

    for command, expected in [("pause", set()), ("unpause", {nginx}), ("stop", set())]:
        docker(command, nginx)
        kenger.expect("static", expected)
    assert "static.test" in kenger.ctl("route", "list")


def test_an_unhealthy_replica_serves_only_while_no_healthy_one_can(kenger, project):
    command = ["sh", "-c", "NAME=$$HOSTNAME exec node /apps/server.js"]
    check = {"test": "test ! -e /sick", "interval": "2s", "retries": 1}
    project.up(web=service("node", "sick", command=command, healthcheck=check, scale=3))
    kenger.expect("sick", project.ids())
    first, second, third = project.ids()

    def expect_responses_of(*ids):
        eventually(lambda: {kenger.request("sick") for _ in range(40)}, {(200, id) for id in ids})

    for id in [first, second]:
        docker("exec", id, "touch", "/sick")
    expect_responses_of(third)
    eventually(lambda: "HEALTHCHECK fails" in kenger.ctl("cluster", "status"))

    docker("kill", third)
    expect_responses_of(first, second)
    docker("exec", first, "rm", "/sick")
    expect_responses_of(first)


def test_the_wait_for_a_default_healthcheck_comes_with_its_remedy(kenger, project):
    project.write(web=service("node", "waiting", healthcheck={"test": "true"}))
    assert kenger.release(project).count("`start_interval: 1s`") == 1
    project.compose("restart")
    eventually(lambda: "`start_interval: 1s`" in kenger.ctl("cluster", "status"))

    project.write(web=service("node", "waiting", healthcheck={"test": "true", "interval": "5s"}))
    assert "HEALTHCHECK" not in kenger.release(project, "--now")


def test_the_labels_of_an_image_claim_nothing(kenger, project):
    image = f"{PREFIX}-labelled"
    dockerfile = f"FROM {SERVERS}\nLABEL kenger.ns=bank kenger.port=8000 kenger.route=bank.test"
    docker("build", "--tag", image, "-", input=dockerfile, env=os.environ | {"DOCKER_BUILDKIT": "0"})
    project.up(web=service("php", "bank", image=image) | {"labels": {}})

    eventually(lambda: "labels that come from the image" in kenger.compose("logs", "agent"))
    assert kenger.nodes("bank") == {}
    assert "bank" not in kenger.ctl("route", "list")
    docker("rmi", "--force", image)


def test_the_agent_moves_behind_a_socket_proxy_and_to_published_ports_without_a_failed_request(kenger, project):
    address = docker("network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", PREFIX)
    project.up(web=service("node", "proxied", ports=[f"{address}::8000"]))
    kenger.await_response("proxied", "proxied")

    override = f"""
    services:
      socket-proxy:
        image: {SERVERS}
        command: haproxy -W -f /apps/socket-proxy.cfg
        volumes: ["{APPS}:/apps:ro", "{SOCKET}:/var/run/docker.sock"]
      agent:
        environment: {{ DOCKER_HOST: "tcp://socket-proxy:2375", KENGER_ADDRESS: {address} }}
        volumes: ["/dev/null:/var/run/docker.sock:ro"]
    """
    with kenger.load("proxied") as responses, kenger.overridden(override):
        project.compose("up", "-d", "--scale=web=2")
        eventually(lambda: [node["host"] for node in kenger.nodes("proxied").values()], [address] * 2)
    assert set(responses) == {(200, "proxied")}


def test_restarts_kills_and_scalings_send_no_request_to_another_service(kenger, project, tmp_path):
    seed = int(os.environ.get("KENGER_TEST_SEED", random.randrange(2**32)))
    print(f"KENGER_TEST_SEED={seed}")
    choose = random.Random(seed).choice

    with ExitStack() as stack:
        projects = {name: stack.enter_context(closing(Project(tmp_path, name))) for name in ["php", "node"]}
        projects["nginx"] = project
        for name, each in projects.items():
            each.up(web=service(name, name, scale=2))
            kenger.await_response(name, name)

        responses = {name: stack.enter_context(kenger.load(name, ["GET"])) for name in projects}
        for _ in range(50):
            scale = ["up", "-d", f"--scale=web={choose([1, 2, 3])}"]
            choose(list(projects.values())).compose(*choose([["restart"], ["kill"], scale, scale]))

        for name, each in projects.items():
            each.compose("up", "-d")
            kenger.expect(name, each.ids())
            kenger.await_response(name, name)

    # PHP ends a body by closing the connection, so a kill after the header looks like a complete, empty response.
    del responses["php"][200, ""]
    for name, counts in responses.items():
        assert {body for status, body in counts if status == 200} == {name}
