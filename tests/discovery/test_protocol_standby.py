"""Which versions get requests while no version with a share can serve: in the gateway, and in each lookup."""

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from adapters import AdapterCluster, Service, dig
from launcher import ADMIN_PORT, ADMIN_TOKEN, PROXY_PORT, ROOT, TIMEOUT_SECONDS, eventually, fetch

TESTER = {"x-canary": "always"}
RULE = ["--rule", "header:x-canary=always=v2"]


class Site:
    """The namespace `web` with one node of v1 and one of v2, a gateway, and a view of the Python SDK."""

    def __init__(self, cluster: AdapterCluster) -> None:
        from kengerkit import KengerClient

        self.cluster = cluster
        self.services = {version: cluster.service(version) for version in ["v1", "v2"]}
        self.gateway, _ = cluster.gateway("web")
        client = KengerClient(base_url=cluster.urls[0], token=ADMIN_TOKEN)
        self.view = cluster.enter_context(client.discover("web"))

    def start(self, version: str) -> Service:
        self.cluster.register("web", self.services[version])
        return self.services[version]

    def stop(self, version: str) -> None:
        service = self.services[version]
        self.cluster.call("upstream/node/deregister", {"ns": "web", "host": service.host, "port": service.port})

    def post(self, headers: dict[str, str] | None = None) -> str | int:
        """Returns the version, or the status of an error."""
        response = requests.post(f"http://{self.gateway}:{PROXY_PORT}/", headers=headers, timeout=TIMEOUT_SECONDS)
        return response.text if response.ok else response.status_code

    def expect(self, version: str | None) -> None:
        """Waits until the gateway and all lookups lead to this version, or to none."""
        ports = [self.services[version].port] if version else []
        lookups: dict[str, Callable[[], list[int]]] = {
            "pick": self._picked,
            "sync": self._synced,
            "traefik": self._traefik,
            "member's DNS": lambda: self.resolved(self.cluster.hosts[0]),
            "gateway's DNS": lambda: self.resolved(self.gateway),
        }
        expected = {"gateway": {version or 503}} | dict.fromkeys(lookups, ports)

        def seen() -> dict[str, object]:
            return {"gateway": {self.post() for _ in range(20)}} | {name: find() for name, find in lookups.items()}

        eventually(seen, expected, timeout_seconds=30)

    def _picked(self) -> list[int]:
        from kengerkit import NoNodeError

        try:
            return sorted({self.view.pick().port for _ in range(20)})
        except NoNodeError:
            return []

    def _synced(self) -> list[int]:
        return [node["port"] for node in self.cluster.call("upstream/sync")["web"]["nodes"] if node["weight"]]

    def _traefik(self) -> list[int]:
        url = f"{self.cluster.urls[0]}/compat/traefik"
        services = requests.get(url, headers={"X-API-Token": ADMIN_TOKEN}, timeout=30).json()["http"]["services"]
        return [int(server["url"].split(":")[2]) for server in services["web"]["loadBalancer"]["servers"]]

    def resolved(self, server: str) -> list[int]:
        return [int(line.split()[2]) for line in dig(server, "web.service.kenger", "SRV", "+short").splitlines()]


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.syspath_prepend(ROOT / "sdk/python/src")
    monkeypatch.setenv("KENGER_CACHE_DIR", "off")
    with AdapterCluster(tmp_path, size=1) as cluster:
        site = Site(cluster)
        site.start("v1")
        site.expect("v1")
        yield site


@pytest.mark.parametrize(
    ("split", "is_auto"),
    [(["v1", "v2=0%", *RULE], False), (["v1", *RULE], False), (["v1", "v2=0%", *RULE], True), (["v1", *RULE], True)],
)
def test_a_version_for_testers_gets_only_their_requests(site: Site, split: list[str], is_auto: bool) -> None:
    site.cluster.ctl("split", "set", "web", *split)
    site.cluster.ctl("policy", "set", "web", f"--auto-rollout={is_auto}")
    tested = site.start("v2")
    eventually(lambda: site.post(TESTER), "v2")

    site.stop("v1")
    site.expect(None)
    assert site.post(TESTER) == "v2"
    assert dig(site.gateway, "v2.web.service.kenger", "A", "+short").split() == [tested.host]

    site.start("v1")
    site.expect("v1")


def test_requests_that_a_crashed_version_refuses_are_not_retried_on_a_version_for_testers(site: Site) -> None:
    site.cluster.ctl("split", "set", "web", "v1", "v2=0%", *RULE)
    site.start("v2")
    eventually(lambda: site.post(TESTER), "v2")

    site.services["v1"].close()
    assert {site.post() for _ in range(20)} == {502}
    assert site.post(TESTER) == "v2"


def test_waiting_requests_wait_for_the_version_with_the_share(site: Site) -> None:
    site.cluster.ctl("split", "set", "web", "v1", "v2=0%", *RULE)
    site.cluster.ctl("policy", "set", "web", "--hold-timeout", "2m")
    site.start("v2")
    eventually(lambda: site.post(TESTER), "v2")
    site.stop("v1")
    eventually(lambda: site.resolved(site.gateway), [])

    def is_waiting() -> bool:
        settings = json.loads(fetch(f"{site.gateway}:{ADMIN_PORT}", "/config"))
        return bool(settings["namespaces"]["web"]["held_requests"])

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.post)
        eventually(lambda: waiting.done() or is_waiting())
        assert site.post(TESTER) == "v2"
        site.start("v1")
        assert waiting.result() == "v1"


def test_a_version_that_the_split_does_not_name_is_a_fallback_only_with_automatic_rollouts(site: Site) -> None:
    # With a second share, the leader neither starts a rollout of v2 nor makes it stable.
    site.cluster.ctl("split", "set", "web", "v1=99%", "v9=1%")
    site.start("v2")
    site.stop("v1")
    site.expect(None)
    eventually(lambda: "is on standby until" in str(site.cluster.call("cluster/problems")))

    site.cluster.ctl("policy", "set", "web", "--auto-rollout")
    site.expect("v2")
    site.cluster.ctl("policy", "clear", "web")
    site.expect(None)


def test_the_old_version_of_the_last_rollout_is_a_fallback(site: Site) -> None:
    site.cluster.ctl("rollout", "start", "web", "--to", "v2", "--manual", "--steps", "100")
    site.start("v2")
    eventually(lambda: site.cluster.call("upstream/namespace/list")[0]["rollout"]["step"], 1)
    site.cluster.ctl("rollout", "promote", "web")
    site.expect("v2")

    site.stop("v2")
    site.expect("v1")
