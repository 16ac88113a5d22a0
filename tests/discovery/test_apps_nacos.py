"""Real Nacos applications. The token and the Java settings are read from the manual."""

import re
import shlex

import pytest
import requests
from applications import SERVICE, Application, build, run_scenario
from launcher import ROOT, TIMEOUT_SECONDS, eventually

MANUAL = (ROOT / "docs/nacos.md").read_text()
# The Java client finds a hung server by a health check after 5 s, and subscribes again by a timer of 3 s.
JAVA_BACKOFF_SECONDS = 8


@pytest.fixture
def token(own_cluster):
    name, _, *rights = shlex.split(re.search(r"kengerctl token create (.*)", MANUAL)[1])
    return own_cluster.token(name, *rights)


def java(name, cluster, token, prefix, *more):
    """Returns the command, with the manual's properties that start with `prefix`."""
    text = MANUAL.replace("TOKEN", token)
    for number, api in enumerate(cluster.apis, 1):
        text = text.replace(f"192.0.2.{number}:5000", api)
    properties = [line for line in text.splitlines() if line.startswith(prefix)]
    program, *arguments = build(name)
    return [program, *(f"-D{line}" for line in [*properties, *more]), *arguments]


def run(cluster, application):
    scenario, provider = run_scenario(cluster, application)
    cluster.drain(SERVICE, provider.host, provider.port)
    scenario.expect("the last provider drained")

    assert [it for it in cluster.call("cluster/problems")["problems"] if it["code"] == "client_rejected"] == []
    return scenario


def test_spring_cloud_alibaba(own_cluster, token):
    def settings(role, *_):
        return {"SPRING_APPLICATION_NAME": SERVICE if role == "provider" else "caller"}

    key = "nacos/public/DEFAULT_GROUP/shop.properties"
    own_cluster.ctl("config", "set", key, "greeting=hello")
    command = java("spring-nacos", own_cluster, token, "spring.")
    # The default of spring.cloud.loadbalancer.cache.ttl.
    scenario = run(own_cluster, Application(command, settings, cache_seconds=35, backoff_seconds=JAVA_BACKOFF_SECONDS))

    def greeting():
        return requests.get(f"http://{scenario.caller.address}/greeting", timeout=TIMEOUT_SECONDS).text

    assert greeting() == "hello"
    own_cluster.ctl("config", "set", key, "greeting=again")
    eventually(greeting, "again")


@pytest.mark.parametrize(
    "properties",
    [
        [],
        ["dubbo.application.register-mode=instance", "dubbo.application.metadata-type=remote"],
        ["dubbo.application.service-discovery.migration=FORCE_INTERFACE"],
    ],
    ids=["default", "instance", "interface"],
)
def test_dubbo(own_cluster, token, properties):
    def settings(role, _host, _port, version):
        return {"DUBBO_LABELS": f"kenger.version={version}"} if role == "provider" else {}

    command = java("dubbo", own_cluster, token, "dubbo.", *properties)
    # The default of the registry's delay-notification. For ten minutes, Dubbo weighs a provider by its uptime.
    delays = {"cache_seconds": 5, "backoff_seconds": JAVA_BACKOFF_SECONDS}
    run(own_cluster, Application(command, settings, follows_weights=None, **delays))


def test_go(own_cluster, token):
    variables = {"SERVERS": ",".join(own_cluster.apis), "TOKEN": token}
    # It reconnects after up to 5 s.
    run(own_cluster, Application(build("go-nacos"), lambda *_: variables, backoff_seconds=5, follows_weights=True))


def test_node(own_cluster, token):
    variables = {"SERVERS": ",".join(own_cluster.apis), "TOKEN": token}
    # It has no connection whose end could be seen, so a killed provider stays for its heartbeat timeout.
    run(own_cluster, Application(build("node-nacos"), lambda *_: variables, cache_seconds=1, backoff_seconds=15))
