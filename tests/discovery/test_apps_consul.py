"""Real Consul applications, through a gateway. The token and Spring's settings are read from the manual."""

import re
import shlex
import subprocess

import pytest
import requests
from applications import SERVICE, Application, Scenario, build, run_scenario
from launcher import ADMIN_PORT, ROOT, TIMEOUT_SECONDS, environment, eventually

MANUAL = (ROOT / "docs/consul.md").read_text()


@pytest.fixture
def variables(own_cluster):
    name, _, *rights = shlex.split(re.search(r"kengerctl token create (.*)", MANUAL)[1])
    host, _ = own_cluster.gateway(SERVICE)
    return {"CONSUL_HTTP_ADDR": f"{host}:{ADMIN_PORT}", "CONSUL_HTTP_TOKEN": own_cluster.token(name, *rights)}


def test_spring_cloud_consul(own_cluster, variables):
    host, port = variables["CONSUL_HTTP_ADDR"].split(":")
    manual = MANUAL.replace("8081", port).replace("127.0.0.1", host).replace("TOKEN", variables["CONSUL_HTTP_TOKEN"])
    *connection, only_passing = [f"--{line}" for line in manual.splitlines() if line.startswith("spring.")]

    def settings(role, *_):
        return {"SPRING_APPLICATION_NAME": SERVICE if role == "provider" else "caller"}

    def greeting():
        return requests.get(f"http://{scenario.caller.address}/greeting", timeout=TIMEOUT_SECONDS).text

    key = "consul/config/application/greeting"
    own_cluster.ctl("config", "set", key, "hello")
    # The default of spring.cloud.loadbalancer.cache.ttl.
    application = Application([*build("spring-consul"), *connection], settings, cache_seconds=35)
    scenario = Scenario(own_cluster, application)
    old = scenario.start_provider("v1")
    scenario.start_caller()
    assert greeting() == "hello"

    own_cluster.ctl("config", "set", key, "again")
    new = scenario.release(old)
    scenario.take_out(old, new)
    eventually(greeting, "again")

    # As with Consul, a default caller keeps a provider that has ended without deregistering.
    scenario.caller.process.terminate()
    application.command.append(only_passing)
    scenario.start_caller()
    scenario.replace_during_faults(new)
    assert "client_rejected" not in str(own_cluster.call("cluster/problems"))


def test_go(own_cluster, variables):
    # A watch waits for 5 s after its first failure, and for 20 s after the second.
    application = Application(build("go-consul"), lambda *_: variables, backoff_seconds=20, follows_weights=True)
    run_scenario(own_cluster, application)


def test_node(own_cluster, variables):
    # A killed provider stays for its TTL.
    run_scenario(own_cluster, Application(build("node-consul"), lambda *_: variables, backoff_seconds=15))


def test_java(variables):
    output = subprocess.check_output(build("java-consul"), env=environment(**variables), timeout=TIMEOUT_SECONDS)
    assert output.decode().split() == ["81", "shop-1", "[shop-1]", "serfHealth", "[blue]", "passing", "4", "4"]
