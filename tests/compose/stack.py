"""Runs Kenger's Compose files and users' projects on a real engine."""

import http.client
import json
import os
import shutil
import ssl
import subprocess
import threading
from collections import Counter
from contextlib import closing, contextmanager
from pathlib import Path

import scenarios
from launcher import ROOT, eventually, new_host

IMAGE = os.environ.get("KENGER_TEST_IMAGE")
#: Debian with its packages of nginx, PHP, Node, Redis, HAProxy and an image registry.
SERVERS = os.environ.get("KENGER_TEST_SERVERS_IMAGE")
#: The same under another name, so that a release does not take a database for a part of the application.
OTHER_IMAGE = "kenger-test/other:latest"
SOCKET = os.environ.get("DOCKER_HOST", "/var/run/docker.sock").removeprefix("unix://")
APPS = Path(__file__).parent / "apps"
PREFIX = f"kenger-test-{os.getpid()}"
COMMAND_SECONDS = 600
HTTPS_PORT = 15443

COMMANDS = {
    "node": "node /apps/server.js",
    "php": "php -S 0.0.0.0:8000 -t /apps",
    "nginx": "nginx -c /apps/nginx.conf",
    "redis": "redis-server --port 8000 --protected-mode no",
}


def run(*command, code=0, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False, **options)
    assert result.returncode == code, f"{command}: {result.stdout}{result.stderr}"
    return result


def docker(*arguments, **options):
    return run("docker", *arguments, **options).stdout.strip()


def copy_files(directory):
    for file in [*ROOT.glob("docker-compose*.yml"), ROOT / "kenger-release"]:
        shutil.copy(file, directory)


def key_and_certificate(host):
    subject = ["-subj", f"/CN={host}", "-addext", f"subjectAltName=DNS:{host}", "-addext", "basicConstraints=CA:FALSE"]
    return run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "-", *subject).stdout


def service(server, namespace, labels=None, **fields):
    """Describes a labelled service, which responds with its namespace."""
    required = {"kenger.ns": namespace, "kenger.port": 8000, "kenger.route": f"{namespace}.test"}
    return {
        "image": SERVERS,
        "command": COMMANDS[server],
        "stop_signal": {"php": "SIGINT", "nginx": "SIGQUIT"}.get(server, "SIGTERM"),
        "volumes": [f"{APPS}:/apps:ro"],
        "environment": {"NAME": namespace},
        "networks": ["default", "kenger"],
        "labels": required | (labels or {}),
        **fields,
    }


class Project:
    def __init__(self, parent, name):
        self.directory = parent / "with space" / f"{PREFIX}-{name}"
        self.directory.mkdir(parents=True)
        #: The Compose file, apart from its services.
        self.sections = {"networks": {"kenger": {"name": PREFIX, "external": True}}, "volumes": {"data": {}}}

    def write(self, **services):
        file = {"services": services, **self.sections}
        (self.directory / "compose.yaml").write_text(json.dumps(file))

    def compose(self, *arguments, **options):
        return docker("compose", *arguments, cwd=self.directory, **options)

    def up(self, **services):
        self.write(**services)
        self.compose("up", "-d")

    def ids(self, *services):
        return {id[:12] for id in self.compose("ps", "--all", "--quiet", *services).split()}

    def close(self):
        self.compose("--profile=*", "down", "--volumes", "--remove-orphans", "--timeout=2")

        # Each further tag of an image makes the containerd store slower.
        own = f"--filter=reference=localhost/kenger-*:{self.directory.name}.*"
        if tags := docker("images", own, "--format={{.Repository}}:{{.Tag}}").split():
            docker("image", "rm", "--force", *tags)


class Kenger(Project):
    def __init__(self, parent, name="kenger"):
        super().__init__(parent, name)
        self.host = new_host()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        copy_files(self.directory)

        # One member leaves a small machine's CPU to the services. The tutorial's test has three.
        small = {name: {"scale": 0} for name in ["member-2", "member-3", "demo-v1", "demo-v2"]}
        small["member-1"] = {"environment": {"KENGER_MEMBERS": "1=member-1:5001@member-1:5000"}}
        small["release"] = scenarios.recording_service()
        (self.directory / "small.yml").write_text(json.dumps({"services": small}))
        (self.directory / "extra.yml").write_text("services: {}")
        variables = [
            "COMPOSE_FILE=docker-compose.yml:docker-compose.server.yml:small.yml:extra.yml",
            "COMPOSE_PROFILES=agent",
            "KENGER_MEMBER_ENDPOINTS=member-1:5000",
            f"KENGER_IMAGE={IMAGE}",
            f"KENGER_NETWORK={PREFIX}",
            f"KENGER_DOCKER_SOCKET={SOCKET}",
            f"KENGER_HTTP_PORT={self.host}:0",
            f"KENGER_HTTPS_PORT={self.host}:{HTTPS_PORT}",
            *(f"KENGER_{name}_PORT=0" for name in ["MEMBER_1", "MEMBER_2", "MEMBER_3", "GATEWAY", "ADMIN"]),
        ]
        (self.directory / ".env").write_text("\n".join(variables))

    def start(self):
        self.compose("up", "-d")
        pem = key_and_certificate("any.test")
        self.ctl("cert", "add", "-", "--default", input=pem)
        self.tls.load_verify_locations(cadata=pem[pem.index("-----BEGIN CERTIFICATE") :])

    @contextmanager
    def overridden(self, text):
        try:
            (self.directory / "extra.yml").write_text(text)
            self.compose("up", "-d")
            yield
        finally:
            (self.directory / "extra.yml").write_text("services: {}")
            self.compose("up", "-d", "--remove-orphans")

    @contextmanager
    def without_gateway(self):
        try:
            self.compose("stop", "gateway")
            yield
        finally:
            self.compose("up", "-d", "--wait", "gateway")

    def ctl(self, *words, **options):
        return docker("exec", "-i", f"{self.directory.name}-member-1-1", "kengerctl", *words, **options)

    def nodes(self, namespace):
        nodes = json.loads(self.ctl("node", "list", "-o", "json"))
        return {node["metadata"].get("container-id"): node for node in nodes if node["ns"] == namespace}

    def expect(self, namespace, ids):
        eventually(lambda: set(self.nodes(namespace)), ids)

    def request(self, namespace, method="GET", path="/", timeout=60):
        connection = http.client.HTTPSConnection(self.host, HTTPS_PORT, timeout=timeout, context=self.tls)
        with closing(connection):
            connection.request(method, path, "order" if method == "POST" else None, {"Host": f"{namespace}.test"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def await_response(self, namespace, body):
        eventually(lambda: self.request(namespace), (200, body))

    def release(self, project, *flags, code=0):
        result = run(self.directory / "kenger-release", "web", *flags, cwd=project.directory, code=code)
        print(result.stdout + result.stderr)
        return result.stdout + result.stderr

    @contextmanager
    def load(self, namespace, methods=("GET", "POST", "POST", "POST")):
        """Sends requests from one thread per method, and counts their statuses and bodies when the block ends."""
        results = []
        counts = Counter()
        stop = threading.Event()

        def send(method):
            while not stop.wait(0.03):
                try:
                    results.append(self.request(namespace, method))
                except (OSError, http.client.HTTPException) as error:
                    results.append((0, repr(error)))

        threads = [threading.Thread(target=send, args=[method]) for method in methods]
        for thread in threads:
            thread.start()
        try:
            yield counts
        finally:
            stop.set()
            for thread in threads:
                thread.join()
            counts.update(results)
            print(namespace, counts)
