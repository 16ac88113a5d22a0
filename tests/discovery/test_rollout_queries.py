"""Rollouts whose query asks a real Prometheus or VictoriaMetrics, with its default intervals."""

import json
import shutil
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import pytest
from adapters import AdapterCluster
from launcher import ADMIN_TOKEN, PROXY_PORT, eventually, fetch, new_host

QUERY = """(sum(rate(orders_failed_total{app="{{namespace}}", version="{{canary}}"}[3m]))
    / sum(rate(orders_total{app="{{namespace}}", version="{{canary}}"}[3m])) >= 0) or vector(0) < 0.01"""
PORT = 19090
# The releases start this far apart, so that they meet discovery and scrapes at different moments.
RELEASE_INTERVAL_SECONDS = 15
ROLLOUT_TIMEOUT_SECONDS = 600


def serve(cluster: AdapterCluster, host: str, port: int, handler: type[BaseHTTPRequestHandler]) -> int:
    """Returns the port."""
    server = ThreadingHTTPServer((host, port), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cluster.callback(server.server_close)
    cluster.callback(server.shutdown)
    return server.server_port


class Quiet(BaseHTTPRequestHandler):
    def respond(self, body: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


def deploy(cluster: AdapterCluster, app: str, version: str, fails: bool = False) -> None:
    """Registers a shop in which each request for `/` is an order. Only its metrics tell whether orders fail."""
    orders = 0

    class Shop(Quiet):
        def do_GET(self) -> None:
            nonlocal orders
            orders += self.path == "/"
            labels = f'{{app="{app}",version="{version}"}}'
            metrics = f"orders_total{labels} {orders}\norders_failed_total{labels} {orders * fails}\n"
            self.respond(metrics if self.path == "/metrics" else "ok")

    host = new_host()
    node = {"ns": app, "host": host, "port": serve(cluster, host, 0, Shop), "ttl_seconds": 3600}
    cluster.call("upstream/node/register", {**node, "metadata": {"version": version}})


def start_server(cluster: AdapterCluster, program: str, address: str, config: dict[str, object]) -> None:
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")
    file = cluster.directory / "prometheus.yml"
    file.write_text(json.dumps(config))
    flags = {
        "prometheus": [f"--config.file={file}", f"--web.listen-address={address}"],
        "victoria-metrics": [f"-promscrape.config={file}", f"-httpListenAddr={address}"],
    }
    cluster.spawn(program, program, *flags[program], cwd=cluster.directory)
    eventually(lambda: fetch(address, "/api/v1/query?query=1"))


def rollouts(cluster: AdapterCluster) -> dict[str, Any]:
    return {it["name"]: it.get("rollout", {}) for it in cluster.call("upstream/namespace/list")}


@pytest.mark.parametrize("program", ["prometheus", "victoria-metrics"])
def test_a_query_with_a_default_value_rolls_back_every_failing_canary(tmp_path: Path, program: str) -> None:
    address = f"{new_host()}:{PORT}"
    expected = {"good": "done"} | {f"bad-{number}": "rolled_back" for number in range(4)}
    with AdapterCluster(tmp_path, f"--prometheus-url=http://{address}", size=1) as cluster:
        host = new_host()
        listeners = [f"--listen={host}:{PROXY_PORT + 10 + number}={app}" for number, app in enumerate(expected)]
        for app in expected:
            deploy(cluster, app, "v1")
            cluster.ctl("policy", "set", app, "--auto-rollout", "--query", QUERY)
        cluster.gateway("good", host, listeners)

        discovery = {"url": f"{cluster.urls[0]}/compat/prometheus/sd", "authorization": {"credentials": ADMIN_TOKEN}}
        job = {"job_name": "services", "http_sd_configs": [discovery]}
        start_server(cluster, program, address, {"scrape_configs": [job]})
        for app, outcome in expected.items():
            deploy(cluster, app, "v2", fails=outcome == "rolled_back")
            time.sleep(RELEASE_INTERVAL_SECONDS)

        def outcomes() -> dict[str, str] | None:
            time.sleep(1)
            states = {app: rollout.get("state") for app, rollout in rollouts(cluster).items()}
            return states if set(states.values()) <= {"done", "rolled_back"} else None

        assert eventually(outcomes, timeout_seconds=ROLLOUT_TIMEOUT_SECONDS) == expected


def first_decision(cluster: AdapterCluster) -> str:
    """Starts a rollout whose query is met. Returns why it is blocked, or nothing if its first step begins."""
    deploy(cluster, "shop", "v1")
    cluster.ctl("rollout", "start", "shop", "--to", "v2", "--manual", "--query", QUERY)
    deploy(cluster, "shop", "v2")
    eventually(lambda: rollouts(cluster)["shop"]["state"] != "waiting")
    return str(rollouts(cluster)["shop"]["reason"])


def test_a_result_without_the_remote_storage_of_prometheus_does_not_pass(tmp_path: Path) -> None:
    address = f"{new_host()}:{PORT}"
    with AdapterCluster(tmp_path, f"--prometheus-url=http://{address}", size=1) as cluster:
        storage = {"url": f"http://{new_host()}:{PORT}/read", "read_recent": True}
        start_server(cluster, "prometheus", address, {"remote_read": [storage]})
        assert first_decision(cluster).startswith("cannot evaluate")


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("parameter", "value"), [("partial_response", "false"), ("deny_partial_response", "1")])
def test_a_server_with_several_stores_is_asked_for_complete_results(
    tmp_path: Path, parameter: str, value: str, is_down: bool
) -> None:
    class Querier(Quiet):
        """Like Thanos or VictoriaMetrics, leaves out a store that is down unless the parameter forbids that."""

        def do_POST(self) -> None:
            form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            error = {"status": "error", "error": "a store is down"}
            result = {"status": "success", "data": {"resultType": "scalar", "result": [1, "0"]}}
            self.respond(json.dumps(error if is_down and form.get(parameter) == [value] else result))

    host = new_host()
    with AdapterCluster(tmp_path, f"--prometheus-url=http://{host}:{PORT}", size=1) as cluster:
        serve(cluster, host, PORT, Querier)
        assert first_decision(cluster).startswith("cannot evaluate") == is_down


@pytest.mark.parametrize("warnings", [[], ["a region is unavailable"]])
def test_a_server_that_rejects_unknown_parameters_is_asked_without_them(tmp_path: Path, warnings: list[str]) -> None:
    class Monarch(Quiet):
        """Like Google's Managed Service for Prometheus."""

        def do_POST(self) -> None:
            form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            if unknown := sorted(form.keys() - {"query"}):
                self.send_error(400, explain=f'Invalid JSON payload received. Unknown name "{unknown[0]}"')
                return
            data = {"resultType": "scalar", "result": [1, "0"]}
            self.respond(json.dumps({"status": "success", "data": data, "warnings": warnings}))

    host = new_host()
    with AdapterCluster(tmp_path, f"--prometheus-url=http://{host}:{PORT}", size=1) as cluster:
        serve(cluster, host, PORT, Monarch)
        assert first_decision(cluster).startswith("cannot evaluate") == bool(warnings)
