"""Code that was written for kengerkit 0.2.1 must work unchanged. See also `test_behaviour.py`."""

import inspect

import pytest
from conftest import TOKEN, FakeRegistry, error

import kengerkit
from kengerkit import KengerClient, ServiceRegistry
from kengerkit.config import ConfigClient
from kengerkit.email import EmailClient
from kengerkit.exceptions import (
    AuthenticationError,
    KengerKitError,
    NotFoundError,
    ServerError,
    ValidationError,
)
from kengerkit.http import HttpClient

#: The public functions of 0.2.1 with their arguments in order.
FUNCTIONS = {
    KengerClient: ["__init__(base_url, token, timeout=30, email_token=None)"],
    HttpClient: ["__init__(base_url, token, timeout=30)", "get(path, params=None)", "post(path, json=None)"],
    ServiceRegistry: [
        "__init__(client, namespace=None, port=None, host=None, weight=None, health_path=None, "
        "heartbeat_interval=None, auto_deregister=True)",
        "from_env(client)",
        "register()",
        "deregister()",
        "heartbeat()",
        "start()",
        "stop()",
    ],
    ConfigClient: [
        "__init__(http_client)",
        "get(key)",
        "get_detail(key)",
        "set(key, value, value_type='str', description=None)",
        "update(config_id, value=None, value_type=None, description=None)",
        "update_by_key(key, value=None, value_type=None, description=None)",
        "delete(config_id)",
        "delete_by_key(key)",
        "list(page=1, page_size=10)",
        "search(key, page=1, page_size=10)",
        "set_or_update(key, value, value_type='str', description=None)",
    ],
    EmailClient: [
        "__init__(http_client, email_token=None)",
        "send(to, title, content, is_html=True, attachments=None, token=None)",
    ],
    KengerKitError: ["__init__(message, code=-1, data=None)"],
}


@pytest.mark.parametrize(("owner", "function"), [(owner, f) for owner, all in FUNCTIONS.items() for f in all])
def test_functions_have_the_same_arguments_in_the_same_order(owner: type, function: str) -> None:
    name = function.partition("(")[0]
    parameters = inspect.signature(getattr(owner, name)).parameters.values()
    positional = [p.replace(annotation=p.empty) for p in parameters if p.kind is p.POSITIONAL_OR_KEYWORD]
    ours = ", ".join(str(parameter) for parameter in positional if parameter.name != "self")
    # The token has become optional.
    ours = ours.replace("token=''", "token")
    assert f"{name}({ours}".startswith(function.rstrip(")"))


def test_everything_can_be_imported_from_the_package() -> None:
    names = {"KengerClient", "ServiceRegistry", "KengerKitError", "AuthenticationError", "NotFoundError"}
    assert names | {"ValidationError", "ServerError"} <= set(kengerkit.__all__)


@pytest.mark.parametrize(
    ("status", "kind"),
    [
        (400, ValidationError),
        (401, AuthenticationError),
        (403, KengerKitError),
        (404, NotFoundError),
        (503, ServerError),
    ],
)
def test_errors_have_the_class_and_the_message(registry: FakeRegistry, status: int, kind: type[KengerKitError]) -> None:
    registry.answers["add"] = error(status, "some_error")
    with pytest.raises(kind) as raised:
        KengerClient(registry.url, TOKEN).config.set("key", "value")
    assert type(raised.value) is kind
    assert (raised.value.message, raised.value.code, raised.value.data) == ("it is some_error", status, None)


def test_email_fails_with_the_reason(registry: FakeRegistry) -> None:
    registry.answers["_send"] = error(404, "path_not_found")
    client = KengerClient(registry.url, TOKEN)
    with pytest.raises(ValidationError, match="email_token"):
        client.email.send("recipient@example.com", "title", "content")
    with pytest.raises(NotFoundError, match="path_not_found"):
        client.email.send("recipient@example.com", "title", "content", token="secret")


def test_settings_come_from_arguments_then_variables_then_defaults(monkeypatch: pytest.MonkeyPatch) -> None:
    client = KengerClient("http://127.0.0.1:1/", TOKEN)
    assert (client.base_url, client.timeout) == ("http://127.0.0.1:1", 30)
    with pytest.raises(ValueError, match="namespace"):
        ServiceRegistry(client, port=1)
    with pytest.raises(ValueError, match="port"):
        ServiceRegistry(client, "web")
    plain = ServiceRegistry(client, "web", 8000)
    assert (plain.weight, plain.health_path, plain.heartbeat_interval) == (100, "/api/status", 10)
    assert (plain.is_running, plain.is_registered) == (False, False)
    variables = {
        "HOST": "127.0.0.2",
        "PORT": "8001",
        "NAMESPACE": "shop",
        "WEIGHT": "0",
        "HEALTH_PATH": "/ready",
        "HEARTBEAT_INTERVAL": "3",
        "METADATA": "team=a, tier=b",
        "VERSION": "v2",
        "ZONE": "eu-1a",
        "DRAIN_TIMEOUT": "0.5",
    }
    for name, value in variables.items():
        monkeypatch.setenv(f"KENGER_REGISTRY_{name}", value)
    given = ServiceRegistry.from_env(client)
    assert (given.host, given.port, given.namespace, given.weight) == ("127.0.0.2", 8001, "shop", 0)
    assert (given.health_path, given.heartbeat_interval, given.drain_timeout) == ("/ready", 3, 0.5)
    assert (given.metadata, given.zone) == ({"team": "a", "tier": "b", "version": "v2"}, "eu-1a")
    assert repr(given) == "ServiceRegistry(namespace='shop', host='127.0.0.2', port=8001, weight=0, running=False)"
    monkeypatch.setenv("KENGER_REGISTRY_WEIGHT", "70")
    assert ServiceRegistry.from_env(client, weight=0).weight == 0
