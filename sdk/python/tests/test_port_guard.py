"""A service whose port belongs to another service gets no requests, and all who share a port on purpose do."""

import os
import shutil
import subprocess
import sys
import time

import pytest
import requests
from conftest import LIMIT, SERVICES, TOKEN, free_port
from launcher import PROXY_PORT, Processes, eventually, new_host

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")

HOST = "127.0.0.1"
#: Seconds in which the SDK looks at its port several times.
LOADING = 1


class Program:
    """A process of `services/steps.py`."""

    def __init__(self, processes, registry, token=TOKEN):
        name = f"program-{time.monotonic_ns()}"
        self._log = processes.directory / f"{name}.log"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = processes.spawn(
            name, sys.executable, SERVICES / "steps.py", registry, token, env=None, text=True, **pipes
        )

    def do(self, *steps):
        for step in steps:
            print(step, file=self.process.stdin, flush=True)
            assert self.process.stdout.readline() == "done\n", self.log()
        return self

    def fail(self, step, error="Address already in use"):
        self.process.communicate(f"{step}\n", LIMIT)
        assert error in self.log()
        return self

    def log(self):
        return self._log.read_text()


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as processes:
        yield processes


@pytest.fixture
def program(processes, registry):
    return lambda *steps: Program(processes, registry.url).do(*steps)


@pytest.fixture
def port():
    return free_port()


def add_node(registry, namespace, host, port):
    registry.nodes[namespace, host, port] = {"ns": namespace, "host": host, "port": port}


def namespaces(registry):
    return {namespace for namespace, _, _ in list(registry.nodes)}


def sent_about(registry, namespace):
    return [path for path, body, _ in registry.requests if body.get("ns") == namespace]


def get(address):
    return requests.get(f"http://{address}/", timeout=LIMIT).text


@pytest.mark.xdist_group("port guard")
@pytest.mark.parametrize(("owner", "token"), [("sdk", "admin"), ("static", "admin"), ("static", "limited")])
def test_a_service_that_restarts_on_a_taken_port_gets_no_requests(cluster, processes, port, owner, token):
    private, public = f"private-{port}", f"public-{port}"
    urls = ",".join(cluster.urls)
    site = Program(processes, urls).do(f"serve secret {HOST} {port}")
    if owner == "sdk":
        site.do(f"start {private} {HOST} {port}")
    else:
        cluster.call("upstream/node/register-static", {"ns": private, "host": HOST, "port": port})
    cluster.call("upstream/namespace/add", {"name": public})
    secret = TOKEN if token == "admin" else cluster.token(public, "register", "--ns", public)
    gateway = f"{cluster.gateway(public)[0]}:{PROXY_PORT}"

    for _ in range(2):
        service = Program(processes, urls, secret).do(f"start {public} {HOST} {port}")
        for _ in range(10):
            time.sleep(LOADING / 10)
            assert get(gateway) != "secret"
        service.fail(f"serve public {HOST} {port}")
        why = {"sdk": f"process {site.process.pid}", "static": private}[owner] if token == "admin" else "token"
        assert f"{public}/{HOST}:{port} is not registered yet" in service.log()
        assert why in service.log()

    site.process.kill()
    site.process.wait()
    Program(processes, urls, secret).do(f"start {public} {HOST} {port}", f"serve public {HOST} {port}")
    eventually(lambda: get(gateway), "public")


@pytest.mark.parametrize(
    ("listens", "registered", "own"),
    [("0.0.0.0", "127.0.0.2", HOST), (HOST, "localhost", HOST), (HOST, HOST, "localhost")],
)
def test_the_owner_may_spell_its_address_differently(registry, program, port, listens, registered, own):
    program(f"serve secret {listens} {port}")
    add_node(registry, "private", registered, port)
    program(f"start public {own} {port}").fail(f"serve public {own} {port}")
    assert sent_about(registry, "public") == []


def test_the_node_of_a_killed_predecessor_gets_no_heartbeat(registry, program, port):
    add_node(registry, "public", HOST, port)
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    program(f"start public {HOST} {port}").fail(f"serve public {HOST} {port}")
    assert sent_about(registry, "public") == []


def test_a_port_for_metrics_does_not_end_the_wait(registry, program, port):
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    program(f"serve metrics {HOST} 0", f"start public {HOST} {port}").fail(f"serve public {HOST} {port}")
    assert sent_about(registry, "public") == []


def preloaded_gunicorn(processes, registry, port, bound_port):
    variables = {"REGISTRY": registry.url, "STARTED": str(processes.directory), "HOME": str(processes.directory)}
    for name, value in [("NAMESPACE", "public"), ("HOST", HOST), ("PORT", str(port))]:
        variables[f"KENGER_REGISTRY_{name}"] = value
    command = [sys.executable, "-m", "gunicorn", "wsgi:app", "--preload", "--workers=2", f"--bind={HOST}:{bound_port}"]
    return processes.spawn("gunicorn", *command, cwd=SERVICES, env=os.environ | variables)


def test_a_master_that_preloads_the_application_waits_too(registry, program, processes, port):
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    preloaded_gunicorn(processes, registry, port, port)
    eventually(lambda: "Connection in use" in processes.log_tail("gunicorn"))
    assert sent_about(registry, "public") == []


def test_workers_that_start_while_their_master_waits_keep_and_end_the_registration(registry, program, processes, port):
    registry.ttl_seconds = 1
    program(f"serve proxy {HOST} {port}")
    add_node(registry, "other", HOST, port)
    master = preloaded_gunicorn(processes, registry, port, free_port())
    eventually(lambda: sent_about(registry, "public").count("heartbeat") >= 3, timeout_seconds=LIMIT)

    master.terminate()
    master.wait(LIMIT)
    assert namespaces(registry) == {"other"}
    assert "drain" in sent_about(registry, "public")


def test_a_service_that_loses_the_race_for_its_port_deregisters(registry, program, port):
    service = program(f"start public {HOST} {port}")
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    eventually(lambda: namespaces(registry), {"private"}, LIMIT)
    assert "is not registered yet" in service.log()


def test_a_waiting_service_registers_only_once_it_has_the_port(registry, program, port):
    owner = program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    service = program(f"start public {HOST} {port}")
    owner.process.kill()
    owner.process.wait()
    service.do("await_looks")
    assert sent_about(registry, "public") == [], "the owner may only be restarting"

    service.do(f"serve public {HOST} {port}")
    eventually(lambda: "public" in namespaces(registry))


def test_a_busy_service_waits_for_longer_than_an_idle_script(registry, program, port):
    program(f"serve secret {HOST} {port}")
    add_node(registry, "private", HOST, port)
    program("limits 2 600", f"start public {HOST} {port}", "compute 3")
    assert sent_about(registry, "public") == []
    eventually(lambda: "public" in namespaces(registry))


def test_a_service_that_waits_for_the_cpu_is_not_idle(registry, program, port):
    program(f"serve secret {HOST} {port}")
    add_node(registry, "private", HOST, port)
    program("limits 2 600 10", f"start public {HOST} {port}", "starve 3")
    assert sent_about(registry, "public") == []


def test_the_socket_of_a_multiprocessing_manager_serves_no_requests(registry, program, port):
    program(f"serve secret {HOST} {port}")
    add_node(registry, "private", HOST, port)
    service = program("start_manager", f"start public {HOST} {port}", "await_looks")
    assert sent_about(registry, "public") == []
    service.fail(f"serve public {HOST} {port}")


@pytest.mark.parametrize("listens", ["first", "last", "in between"])
def test_one_server_registers_in_several_namespaces(registry, program, port, listens):
    registry.ttl_seconds = 1
    steps = [f"start shop {HOST} {port}", f"start blog {HOST} {port}"]
    steps.insert({"first": 0, "in between": 1, "last": 2}[listens], f"serve both {HOST} {port}")
    server = program(*steps, "await_looks")
    assert (namespaces(registry), server.log()) == ({"shop", "blog"}, "")

    command = program(f"start shop {HOST} {port}", f"start blog {HOST} {port}")
    command.process.communicate(timeout=LIMIT)
    assert (namespaces(registry), command.log()) == ({"shop", "blog"}, ""), "as for `flask routes`"


@pytest.fixture
def host(processes):
    """An address at whose port 8000 nginx listens."""
    nginx = shutil.which("nginx") or pytest.skip("needs nginx")
    host = new_host()
    settings = processes.directory / "nginx.conf"
    server = f"server {{ listen {host}:8000; return 200 nginx; }}"
    settings.write_text(f"daemon off; pid nginx.pid; error_log stderr; events {{}} http {{ access_log off; {server} }}")
    processes.spawn("nginx", nginx, "-p", processes.directory, "-c", settings)
    eventually(lambda: get(f"{host}:8000"), "nginx")
    return host


def test_several_applications_register_the_port_of_one_nginx(registry, program, processes, host):
    # No timeout helps them.
    unix = f"listen_unix {processes.directory}/wiki.sock"
    program("limits 600 600", f"start shop {host} 8000", f"serve shop {host} 8001")
    program("limits 600 600", f"start blog {host} 8000", f"serve blog {host} 8002")
    program("limits 600 600", f"start wiki {host} 8000", unix)
    eventually(lambda: namespaces(registry), {"shop", "blog", "wiki"})

    assert program(f"serve bank {host} 8003", f"start bank {host} 8000").log() == ""
    assert "bank" in namespaces(registry), "it listened before start()"


def nodes_at(cluster, host):
    return {node["ns"] for node in cluster.call("upstream/node/list") if node["host"] == host}


@pytest.mark.xdist_group("port guard")
@pytest.mark.parametrize(
    ("rights", "health_path", "cause"),
    [
        (None, "/", "AuthenticationError"),
        (["register", "--ns", "other"], "/", "is not valid for the namespace"),
        (["read"], "/", "needs the role register"),
        (["read", "--ns", "shop"], "/", "needs the role register"),
        (["register", "--ns", "shop"], "no-slash", "health_path"),
    ],
)
def test_start_raises_behind_nginx_if_the_registry_rejects_it(cluster, processes, host, rights, health_path, cause):
    cluster.call("upstream/node/register-static", {"ns": "wiki", "host": host, "port": 8000})
    token = cluster.token(f"rejected-{host}", *rights) if rights else "wrong"

    service = Program(processes, ",".join(cluster.urls), token)
    service.fail(f"start shop {host} 8000 {health_path}", "RuntimeError: the registry refuses")
    assert cause in service.log()
    assert "free port" not in service.log()


def test_start_raises_for_a_wrong_token_if_another_service_has_the_port(registry, program, processes, port):
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    Program(processes, registry.url, "wrong").fail(f"start public {HOST} {port}", "RuntimeError: the registry refuses")


def test_a_service_behind_nginx_starts_while_the_registry_is_down(processes, host):
    Program(processes, f"127.0.0.1:{free_port()}").do(f"start shop {host} 8000")


@pytest.mark.xdist_group("port guard")
@pytest.mark.parametrize("is_limited", [True, False])
def test_a_service_behind_nginx_registers_without_a_warning(cluster, processes, host, is_limited):
    namespace = f"shop-{host}"
    cluster.call("upstream/node/register-static", {"ns": "wiki", "host": host, "port": 8000})
    token = cluster.token(namespace, "register", "--ns", namespace) if is_limited else TOKEN

    service = Program(processes, ",".join(cluster.urls), token)
    service.do("limits 600 600", "warn_after 600", f"start {namespace} {host} 8000", "await_looks")
    assert namespace not in [found["name"] for found in cluster.call("upstream/namespace/list")]

    service.do(f"serve shop {host} 8001")
    eventually(lambda: nodes_at(cluster, host), {"wiki", namespace})
    service.process.communicate(timeout=LIMIT)
    assert service.log() == ""


def test_a_wait_that_lasts_is_logged_once(registry, program, host):
    add_node(registry, "wiki", host, 8000)
    service = program("limits 600 600", f"warn_after {LOADING}", f"start shop {host} 8000")
    eventually(lambda: "free port" in service.log())
    service.process.communicate(timeout=LIMIT)
    assert service.log().count("free port") == 1


@pytest.mark.parametrize("mapped_from", ["192.0.2.1", "127.0.0.2"])
def test_a_mapped_port_is_unrelated_to_the_same_port_here(registry, program, port, mapped_from):
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    assert program(f"start public {mapped_from} {port}").log() == ""
    assert "public" in namespaces(registry)


@pytest.mark.parametrize("then", [[], [f"serve shop {HOST} 0"]], ids=["script", "tunnel or forwarded port"])
def test_a_port_that_no_other_namespace_has_is_registered_immediately(registry, program, port, then):
    registry.ttl_seconds = 1
    program(f"serve other {HOST} {port}")
    add_node(registry, "private", "127.0.0.2", port)
    script = program(f"start shop {HOST} {port}", f"start blog {HOST} {port}")
    assert namespaces(registry) == {"private", "shop", "blog"}

    script.do(*then, "await_looks")
    assert (namespaces(registry), script.log()) == ({"private", "shop", "blog"}, "")


def test_a_script_registers_the_program_of_another_namespace(registry, program, port):
    program(f"start private {HOST} {port}", f"serve secret {HOST} {port}")
    assert program(f"register_and_start alias {HOST} {port}").log() == ""
    eventually(lambda: "heartbeat" in sent_about(registry, "alias"))

    program("limits 600 1", f"start late {HOST} {port}")
    eventually(lambda: "late" in namespaces(registry))


def test_a_script_registers_the_program_that_it_has_started(registry, program, port):
    add_node(registry, "private", HOST, port)
    assert program(f"spawn_server {HOST} {port}", f"start shop {HOST} {port}").log() == ""
    assert "shop" in namespaces(registry)
