"""A service for gunicorn and Flask. Each answer is the id of the worker."""

import os
import sys
import time
from pathlib import Path
from typing import Any

from kengerkit import KengerClient, ServiceRegistry


def app(request: dict[str, Any], start_response: Any) -> list[bytes]:
    if request["REQUEST_METHOD"] == "POST":
        # Gateways do not repeat such a request on another node.
        time.sleep(0.1)
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]


# The variables KENGER_REGISTRY_… have the rest.
registry = ServiceRegistry.from_env(KengerClient(os.environ["REGISTRY"], "defaultToken"))
registry.start()
Path(os.environ["STARTED"], str(os.getpid())).touch()


def create_app() -> Any:
    from flask import Flask

    service = Flask(__name__)
    service.wsgi_app = app  # type: ignore[assignment, method-assign]
    return service


if __name__ == "__main__":
    create_app().run(host="127.0.0.1", port=registry.port, debug="--reloader" in sys.argv)
