"""The behaviour that this package shares with kengerkit 0.2.1. This file runs against both."""

import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any, Callable

import pytest
import requests
from conftest import LIMIT, TOKEN, FakeRegistry, error, ok
from launcher import wait_until

from kengerkit import KengerClient, ServiceRegistry, ValidationError

Create = Callable[..., ServiceRegistry]


@pytest.fixture
def create(registry: FakeRegistry) -> Iterator[Create]:
    """Creates services, and stops them after the test."""
    created: list[ServiceRegistry] = []

    def create(kind: type[ServiceRegistry] = ServiceRegistry, **settings: Any) -> ServiceRegistry:
        settings = {"host": "127.0.0.1", "port": 1, "heartbeat_interval": 0.1, **settings}
        created.append(kind(KengerClient(registry.url, TOKEN), "web", **settings))
        return created[-1]

    yield create
    for service in created:
        service.stop()


def wait_for_heartbeat(registry: FakeRegistry) -> None:
    sent = registry.count("heartbeat")
    wait_until("a heartbeat arrives", lambda: registry.count("heartbeat") > sent)


@pytest.mark.parametrize(
    "calls", ["", "start", "start stop", "register", "deregister", "register deregister", "start deregister stop"]
)
def test_start_registers_after_any_calls(registry: FakeRegistry, create: Create, calls: str) -> None:
    service = create()
    for call in calls.split():
        getattr(service, call)()

    service.start()
    assert (len(registry.nodes), service.is_registered, service.is_running) == (1, True, True)
    wait_for_heartbeat(registry)
    service.stop()
    assert (len(registry.nodes), service.is_registered, service.is_running) == (0, False, False)


def test_start_resumes_a_running_service_that_was_deregistered(registry: FakeRegistry, create: Create) -> None:
    service = create()
    service.start()
    assert service.deregister()
    service.start()
    wait_until("it is registered again", lambda: registry.nodes)
    wait_for_heartbeat(registry)


@pytest.mark.parametrize(
    ("first", "retry"), [("deregister", "deregister"), ("deregister", "stop"), ("stop", "deregister")]
)
def test_a_failed_deregistration_can_be_retried(registry: FakeRegistry, create: Create, first: str, retry: str) -> None:
    service = create()
    service.start()
    registry.answers["deregister"] = error(503, "no_leader")
    assert not getattr(service, first)()
    assert service.is_registered

    registry.answers.clear()
    getattr(service, retry)()
    assert not registry.nodes
    assert not service.is_registered


def test_a_forgotten_node_registers_with_its_current_attributes(registry: FakeRegistry, create: Create) -> None:
    service = create()
    service.start()
    service.weight = 7
    service.health_path = "/ready"
    registry.nodes.clear()
    wait_until("it is registered again", lambda: registry.nodes)
    assert [(node["weight"], node["health_path"]) for node in registry.nodes.values()] == [(7, "/ready")]


def test_a_script_can_register_another_program(registry: FakeRegistry, create: Create) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        service = create(port=listener.getsockname()[1])
        server = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
    with server:
        service.start()
        assert registry.nodes
        service.stop()
        assert not registry.nodes


def test_overridden_methods_are_called(registry: FakeRegistry, create: Create) -> None:
    calls = []

    class Recording(ServiceRegistry):
        def register(self) -> bool:
            calls.append("register")
            return super().register()

        def heartbeat(self) -> bool:
            calls.append("heartbeat")
            return super().heartbeat()

        def deregister(self) -> bool:
            calls.append("deregister")
            return super().deregister()

    service = create(Recording)
    service.start()
    registry.nodes.clear()
    wait_until("it is registered again", lambda: registry.nodes)
    service.stop()
    assert calls == [path for path in registry.paths() if path not in ("list", "drain")]


def test_an_override_can_reject_the_start(registry: FakeRegistry, create: Create) -> None:
    class Unready(ServiceRegistry):
        def register(self) -> bool:
            return False

    service = create(Unready)
    with pytest.raises(RuntimeError):
        service.start()
    assert not service.is_running
    assert not registry.nodes


def test_an_override_can_deregister_while_the_service_is_unhealthy(registry: FakeRegistry, create: Create) -> None:
    unhealthy = threading.Event()

    class Checked(ServiceRegistry):
        def heartbeat(self) -> bool:
            if unhealthy.is_set():
                return self.deregister()
            return super().heartbeat() if self._registered else self.register()

    create(Checked).start()
    unhealthy.set()
    wait_until("it is deregistered", lambda: not registry.nodes)
    unhealthy.clear()
    wait_until("it is registered again", lambda: registry.nodes)


def test_an_override_can_choose_the_address(create: Create) -> None:
    class Fixed(ServiceRegistry):
        @staticmethod
        def _get_local_ip() -> str:
            return "127.0.0.9"

    assert create(Fixed, host=None).host == "127.0.0.9"


def test_an_overridden_stop_is_called_at_exit(registry: FakeRegistry) -> None:
    program = f"""
from kengerkit import KengerClient, ServiceRegistry
class Service(ServiceRegistry):
    def stop(self):
        print("overridden stop")
        super().stop()
Service(KengerClient("{registry.url}", "{TOKEN}"), "web", 1, "127.0.0.1", heartbeat_interval=0.1).start()
"""
    assert b"overridden stop" in subprocess.check_output([sys.executable, "-c", program], timeout=LIMIT)
    assert registry.count("deregister") == 1


def test_single_calls_return_whether_they_succeeded(registry: FakeRegistry) -> None:
    service = ServiceRegistry(KengerClient(registry.url, TOKEN), "web", 8000, "127.0.0.2")
    assert service.deregister() is True
    assert registry.requests == []
    assert service.register() is True
    assert service.is_registered
    assert service.heartbeat() is True
    assert service.deregister() is True
    assert not service.is_registered
    assert registry.paths() == ["register", "heartbeat", "deregister"]
    stranger = ServiceRegistry(KengerClient(registry.url, "wrong"), "web", 8000, "127.0.0.2")
    assert (stranger.register(), stranger.heartbeat(), stranger.is_registered) == (False, False, False)


def test_a_registry_that_is_away_raises_the_exceptions_of_requests() -> None:
    with pytest.raises(requests.ConnectionError):
        KengerClient("http://127.0.0.1:1", TOKEN).config.get("key")


def test_configuration_is_sent_as_before(registry: FakeRegistry) -> None:
    entry = {"id": 7, "key": "limit", "value": 5, "value_type": "int"}
    # The registry also finds keys that contain the wanted one.
    found = {"items": [{"id": 1, "key": "limits", "value": 0}, entry], "total": 2, "page": 1, "page_size": 100}
    registry.answers = {
        "search": ok(found),
        "add": ok(entry),
        "update": ok(entry),
        "delete": ok(None),
        "list": ok(found),
    }
    config = KengerClient(registry.url, TOKEN).config
    assert config.get("limit") == 5
    assert config.get_detail("limit") == entry
    assert config.get("lim") is None
    assert config.list(page=1, page_size=10) == found
    assert config.set("new", {"a": 1}, value_type="json", description="…") == entry
    assert config.update_by_key("limit", value=6) == entry
    assert config.set_or_update("limit", 7, "int") == entry
    assert config.delete_by_key("limit") is True
    with pytest.raises(ValidationError):
        config.delete_by_key("lim")
    changes = [(path, body) for path, body, _ in registry.requests if path in ("add", "update", "delete")]
    assert changes == [
        ("add", {"key": "new", "value": {"a": 1}, "value_type": "json", "description": "…"}),
        ("update", {"id": 7, "value": 6}),
        ("update", {"id": 7, "value": 7, "value_type": "int"}),
        ("delete", {"id": 7}),
    ]
