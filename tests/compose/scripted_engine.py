"""The part of Docker's API that the agent reads. Its containers are sockets on loopback."""

from __future__ import annotations

import itertools
import json
import queue
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from launcher import new_host


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__((new_host(), 0), handler)
        self.host, self.port = self.server_address
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def respond(self, status: int, body: object = None) -> None:
        self.send_response(status)
        self.end_headers()
        if body is not None:
            self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: object) -> None:
        pass


class Application(Handler):
    def do_GET(self) -> None:
        self.respond(500 if self.path == "/broken" else 200)


class Api(Handler):
    """Any method but GET is an error, as behind a socket proxy."""

    server: Engine

    def do_GET(self) -> None:
        engine = self.server
        match self.path.split("?")[0].strip("/").split("/"):
            case _ if engine.is_down:
                self.respond(503)
            case ["events"]:
                events = engine.events = queue.SimpleQueue()
                self.respond(200)
                while event := events.get():
                    self.wfile.write(json.dumps(event).encode() + b"\n")
            case ["containers", "json"]:
                self.respond(200, [summary(container) for container in list(engine.containers.values())])
            case ["containers", id, "json"] if id in engine.stuck:
                self.respond(500)
            case ["containers", id, "json"] if id in engine.containers:
                self.respond(200, engine.containers[id])
            case ["images", id, "json"] if id in engine.images:
                engine.image_reads += 1
                self.respond(200, {"Config": {"Labels": engine.images[id]}, "RootFS": {"Layers": [id]}})
            case _:
                self.respond(404)


def summary(container: dict[str, Any]) -> dict[str, Any]:
    return {
        "Id": container["Id"],
        "Names": [container["Name"]],
        "Labels": container["Config"]["Labels"],
        "State": container["State"]["Status"],
        "NetworkSettings": container["NetworkSettings"],
    }


class Engine(Server):
    def __init__(self, application: Server) -> None:
        self.application = application
        self.containers: dict[str, dict[str, Any]] = {}
        #: The labels of each image.
        self.images: dict[str, dict[str, str] | None] = {"plain": None}
        self.image_reads = 0
        self.stuck: set[str] = set()
        self.is_down = False
        self.loses_events = False
        self.events: queue.SimpleQueue[object] = queue.SimpleQueue()
        self.numbers = itertools.count(1)
        self.published: list[socket.socket] = []
        super().__init__(Api)

    def __exit__(self, *details: object) -> None:
        super().__exit__(*details)
        for listener in self.published:
            listener.close()

    def run(self, name: str, image: str = "plain", network: str = "kenger", project: str = "own", **labels: str) -> str:
        """Starts a container, and returns its id. Each has a published port, so its node is on loopback."""
        number = next(self.numbers)
        id = f"c{number:011x}"
        labels = {"ns": "shop", "port": str(self.application.port), **labels}
        self.published.append(socket.create_server((self.application.host, 20000 + number)))
        ports = {f"{self.application.port}/tcp": [{"HostIp": "0.0.0.0", "HostPort": str(20000 + number)}]}
        self.containers[id] = {
            "Id": id,
            "Name": f"/{name}",
            "Image": image,
            "Config": {"Labels": {f"kenger.{key}": value for key, value in labels.items()}, "StopTimeout": 0},
            "State": {"Status": "running", "StartedAt": "noon"},
            "NetworkSettings": {
                "Networks": {network: {"IPAddress": self.application.host}},
                "Ports": ports if network == "kenger" else None,
            },
        }
        self.containers[id]["Config"]["Labels"]["com.docker.compose.project"] = project
        self.emit(id, "start", name=name, **self.containers[id]["Config"]["Labels"])
        return id

    def stop(self, id: str) -> None:
        self.containers[id]["State"]["Status"] = "exited"
        self.emit(id, "die")

    def remove(self, id: str) -> None:
        del self.containers[id]
        self.emit(id, "destroy")

    def emit(self, id: str, action: str, **attributes: str) -> None:
        if not self.loses_events:
            self.events.put({"Type": "container", "Action": action, "Actor": {"ID": id, "Attributes": attributes}})

    def go_down(self) -> None:
        self.is_down = True
        self.events.put(None)
