"""The ways to register a server. Each is a context manager that ends as a crash does, without deregistering."""

import sys
import threading
from contextlib import contextmanager, suppress
from http.client import HTTPException
from urllib.parse import urlencode

from launcher import ADMIN_TOKEN, ROOT, environment, fetch
from servers import PORT, in_background

# The original client gives up if the registry is down, and a supervisor then starts it again.
PYTHON_SERVICE = """
import sys, time
from kengerkit import KengerClient, ServiceRegistry

url, token, namespace, host, port = sys.argv[1:]
while True:
    try:
        ServiceRegistry(KengerClient(base_url=url, token=token), namespace, int(port), host).start()
        time.sleep(3600)
    except RuntimeError:
        time.sleep(1)
"""


@contextmanager
def process(deployment, *command, **variables):
    running = deployment.spawn("registrars", *command, env=environment(**variables))
    yield
    running.kill()


@contextmanager
def calls(register, heartbeat=None, interval_seconds=None):
    """Registers until that succeeds, and then sends heartbeats."""
    ended = threading.Event()

    def succeeds(call):
        with suppress(OSError, HTTPException):
            call()
            return True
        return False

    def run():
        while not succeeds(register) and not ended.wait(1):
            pass
        while not ended.wait(interval_seconds):
            succeeds(heartbeat)

    in_background(run)
    try:
        yield
    finally:
        ended.set()


def original_kengerkit(deployment, namespace, host, **variables):
    arguments = [deployment.urls[0], ADMIN_TOKEN, namespace, host, str(PORT)]
    return process(deployment, sys.executable, "-Bc", PYTHON_SERVICE, *arguments, **variables)


def python_sdk(deployment, namespace, host):
    return original_kengerkit(deployment, namespace, host, PYTHONPATH=str(ROOT / "sdk/python/src"))


def sidecar(deployment, namespace, host):
    command = [deployment.kenger, "run", "--sidecar", f"--ns={namespace}", f"--host={host}", f"--port={PORT}"]
    return process(deployment, *command, KENGER_ENDPOINTS=",".join(deployment.apis), KENGER_TOKEN=ADMIN_TOKEN)


def long_ttl(deployment, namespace, host):
    node = {"ns": namespace, "host": host, "port": PORT, "ttl_seconds": 86_400}
    return calls(lambda: fetch(deployment.apis[0], "/api/upstream/node/register", node))


def static(deployment, namespace, host):
    node = {"ns": namespace, "host": host, "port": PORT}
    return calls(lambda: fetch(deployment.apis[0], "/api/upstream/node/register-static", node))


def host_name(deployment, namespace, host):
    name = f"ip-{host.replace('.', '-')}.test"
    deployment.name_server.records[name] = host
    return long_ttl(deployment, namespace, name)


def consul(deployment, namespace, host):
    check = {"TTL": "120s", "Status": "passing"}
    service = {"ID": host, "Name": namespace, "Address": host, "Port": PORT, "Check": check}
    return calls(
        lambda: fetch(deployment.apis[0], "/v1/agent/service/register", service, "PUT"),
        lambda: fetch(deployment.apis[0], f"/v1/agent/check/pass/service:{host}", method="PUT"),
        20,
    )


def nacos(deployment, namespace, host):
    instance = urlencode({"serviceName": namespace, "ip": host, "port": PORT})
    return calls(
        lambda: fetch(deployment.apis[0], f"/nacos/v1/ns/instance?{instance}", method="POST"),
        lambda: fetch(deployment.apis[0], f"/nacos/v1/ns/instance/beat?{instance}", method="PUT"),
        5,
    )


ALL = [original_kengerkit, python_sdk, sidecar, long_ttl, static, host_name, consul, nacos]
