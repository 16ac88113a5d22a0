"""Prometheus and Traefik, and Envoy's requests."""

import json
import os

import consul
import pytest
import requests
from adapters import AdapterCluster, versions
from launcher import ADMIN_PORT, ADMIN_TOKEN, API_PORT, PROXY_PORT, eventually, new_host


@pytest.fixture
def traefik(cluster, tmp_path):
    """Starts Traefik with these flags, and returns its URL."""
    program = os.environ.get("KENGER_TEST_TRAEFIK")
    if not program:
        pytest.skip("KENGER_TEST_TRAEFIK is not set")
    started = []

    def start(*flags):
        address = f"{new_host()}:{PROXY_PORT}"
        offline = ["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
        common = [f"--entryPoints.web.address={address}", "--providers.providersThrottleDuration=100ms"]
        started.append(cluster.spawn("traefik", program, *offline, *common, *flags, cwd=tmp_path))
        return f"http://{address}/"

    yield start
    for process in started:
        process.kill()


def test_prometheus_finds_services_members_and_gateways(cluster, tmp_path):
    service = cluster.service("v1")
    cluster.register("p-web", service, metrics_path="/stats", team="a-b")
    gateway_host, gateway = cluster.gateway("p-web")
    token = cluster.token("p-read", "read")

    def job(name, view):
        authorization = {"credentials": token}
        source = {"url": f"http://{cluster.apis[0]}/compat/prometheus/{view}", "authorization": authorization}
        sources = [{**source, "refresh_interval": "1s"}]
        return {"job_name": name, "scrape_interval": "10s", "authorization": authorization, "http_sd_configs": sources}

    config = tmp_path / "prometheus.json"
    jobs = [job("services", "sd?ns=p-web,p-missing"), job("members", "members"), job("gateways", "gateways")]
    config.write_text(json.dumps({"scrape_configs": jobs}))
    address = f"{new_host()}:9090"
    flags = [f"--config.file={config}", f"--storage.tsdb.path={tmp_path / 'data'}", f"--web.listen-address={address}"]
    prometheus = cluster.spawn("prometheus", "prometheus", *flags)

    def targets(name):
        active = requests.get(f"http://{address}/api/v1/targets", timeout=30).json()["data"]["activeTargets"]
        return {target["scrapeUrl"]: target for target in active if target["scrapePool"] == name}

    def health(name):
        return {url: target["health"] for url, target in targets(name).items()}

    eventually(lambda: health("members"), {f"http://{api}/metrics": "up" for api in cluster.apis})
    eventually(lambda: health("gateways").get(f"http://{gateway_host}:{ADMIN_PORT}/metrics"), "up")
    labels = eventually(lambda: targets("services"))[f"http://{service.address}/stats"]["discoveredLabels"]
    assert (labels["__meta_kenger_ns"], labels["__meta_kenger_metadata_team"]) == ("p-web", "a-b")
    prometheus.kill()
    gateway.terminate()


def test_traefik_follows_weights_through_its_http_provider(cluster, traefik, tmp_path):
    routers = tmp_path / "routers.toml"
    routers.write_text('[http.routers.web]\nrule = "PathPrefix(`/`)"\nservice = "t-web@http"\n')
    cluster.ctl("namespace", "add", "t-empty")
    url = traefik(
        f"--providers.file.filename={routers}",
        f"--providers.http.endpoint=http://{cluster.apis[1]}/compat/traefik?ns=t-web,t-empty",
        f"--providers.http.headers.X-API-Token={ADMIN_TOKEN}",
        "--providers.http.pollInterval=500ms",
    )

    canary = cluster.service("v2")
    cluster.register("t-web", cluster.service("v1"), weight=90)
    cluster.register("t-web", canary, weight=10)
    eventually(lambda: versions(url), {"v1": 180, "v2": 20})
    cluster.ctl("node", "weight", "t-web", canary.address, "0")
    eventually(lambda: versions(url, 50), {"v1": 50})


def test_traefik_reads_the_consul_catalog(cluster, traefik):
    url = traefik(
        f"--providers.consulCatalog.endpoint.address={cluster.apis[2]}",
        f"--providers.consulCatalog.endpoint.token={ADMIN_TOKEN}",
        "--providers.consulCatalog.exposedByDefault=false",
        "--providers.consulCatalog.refreshInterval=500ms",
    )
    client = consul.Consul(cluster.hosts[0], API_PORT, token=ADMIN_TOKEN)
    tags = ["traefik.enable=true", "traefik.http.routers.web.rule=PathPrefix(`/`)"]
    for service in [cluster.service("v1"), cluster.service("v2")]:
        client.agent.service.register("t-consul", f"t-{service.version}", service.host, service.port, tags=tags)

    eventually(lambda: versions(url, 20), {"v1": 10, "v2": 10})
    client.agent.service.maintenance("t-v1", "true")
    eventually(lambda: versions(url, 20), {"v2": 20})


def test_envoy_gets_endpoints_only_when_they_change(cluster):
    def discover(version):
        request = {"version_info": version, "resource_names": ["e-web"], "node": {"extensions": [{}] * 10_000}}
        url = f"http://{cluster.apis[0]}/v3/discovery:endpoints"
        return requests.post(url, json=request, headers={"X-API-Token": ADMIN_TOKEN}, timeout=30)

    service = cluster.service("v1")
    cluster.register("e-web", service, weight=90)
    cluster.register("e-web", cluster.service("v2"), weight=0)
    first = discover("").json()
    address = {"socket_address": {"address": service.host, "port_value": service.port}}
    endpoint = {"endpoint": {"address": address}, "load_balancing_weight": 90}
    assert first["resources"][0]["endpoints"] == [{"lb_endpoints": [endpoint]}]

    cluster.register("e-other", service)
    assert discover(first["version_info"]).status_code == 304
    cluster.register("e-web", service, weight=50)
    assert discover(first["version_info"]).status_code == 200


def test_views_need_a_token_for_their_namespaces(cluster):
    cluster.register("v-own", cluster.service("v1"))
    cluster.register("v-foreign", cluster.service("v1"))
    scoped = {"X-API-Token": cluster.token("v-scoped", "read", "--ns", "v-own")}

    def get(path, headers):
        return requests.get(f"http://{cluster.apis[0]}/compat/{path}", headers=headers, timeout=30)

    assert list(get("traefik", scoped).json()["http"]["services"]) == ["v-own"]
    assert get("prometheus/sd?ns=v-foreign", scoped).status_code == 403
    assert {get(path, {}).status_code for path in ["traefik", "prometheus/sd", "prometheus/members"]} == {401}


def test_adapters_are_opt_in_and_closed_to_web_pages(tmp_path):
    with AdapterCluster(tmp_path, "--adapters=nacos", "--token=", "--insecure-no-auth=true", size=1) as cluster:
        url = f"http://{cluster.apis[0]}"
        response = requests.get(f"{url}/v1/catalog/services", timeout=30)
        assert (response.status_code, "--adapters consul" in response.text) == (501, True)

        form = {"serviceName": "web", "ip": "127.0.0.2", "port": 81}
        for headers, status in [({"Origin": "http://example.test"}, 403), ({"Host": "example.test"}, 403), ({}, 200)]:
            assert requests.post(f"{url}/nacos/v1/ns/instance", form, headers=headers, timeout=30).status_code == status
