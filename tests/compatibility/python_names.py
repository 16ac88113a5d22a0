"""Prints the public names of the importable `kengerkit`, the ways to call them, and the variables that it reads."""

from __future__ import annotations

import importlib
import inspect
import os
import pkgutil
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any
from unittest import mock


def is_public(name: str) -> bool:
    return not name.startswith("_") or name in {"__init__", "__enter__", "__exit__"}


def calls(name: str, function: Callable[..., Any]) -> Iterator[str]:
    """Yields each valid argument list, so that a new optional parameter only adds lines."""
    parameters = inspect.signature(function).parameters.values()
    positional = [each for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
    keywords = [each for each in parameters if each.kind == each.KEYWORD_ONLY]
    required_count = sum(each.default is each.empty for each in positional)
    required_keywords = [f"{each.name}=" for each in keywords if each.default is each.empty]

    for count in range(required_count, len(positional) + 1):
        arguments = [each.name for each in positional[:count]] + required_keywords
        yield f"{name}({', '.join(arguments)})"
    yield from (f"{name}(..., {each.name}=)" for each in keywords)
    yield from (f"{name}(..., **)" for each in parameters if each.kind == each.VAR_KEYWORD)


def describe(name: str, value: object) -> Iterator[str]:
    yield name
    if inspect.isfunction(value) or inspect.ismethod(value):
        yield from calls(name, value)
    elif inspect.isclass(value):
        yield from (f"{name} extends {base.__name__}" for base in value.__mro__[1:-1])
        own_classes = [base for base in value.__mro__ if base.__module__.startswith("kengerkit")]
        for member in {member for base in own_classes for member in vars(base) if is_public(member)}:
            yield from describe(f"{name}.{member}", getattr(value, member))


def definitions(package: ModuleType) -> Iterator[str]:
    yield from (f"kengerkit.{name}" for name in package.__all__)
    for found in pkgutil.iter_modules(package.__path__):
        if is_public(found.name):
            module = importlib.import_module(f"kengerkit.{found.name}")
            for name, value in vars(module).items():
                if is_public(name) and getattr(value, "__module__", None) == module.__name__:
                    yield from describe(f"{module.__name__}.{name}", value)


def instances(package: ModuleType) -> Iterator[str]:
    """Yields the attributes that constructors set and the variables that they read."""
    os.environ.update(KENGER_REGISTRY_NAMESPACE="web", KENGER_REGISTRY_PORT="1", KENGER_REGISTRY_HOST="127.0.0.1")
    with mock.patch.object(os.environ, "get", wraps=os.environ.get) as get:
        client = package.KengerClient("http://127.0.0.1:1", "token")
        registry = package.ServiceRegistry(client)

    yield from (f"${call.args[0]}" for call in get.call_args_list if call.args[0].startswith("KENGER_"))
    for instance in [client, registry]:
        yield from (f"{type(instance).__name__}().{name}" for name in dir(instance) if is_public(name))


if __name__ == "__main__":
    kengerkit = importlib.import_module("kengerkit")
    for line in [*definitions(kengerkit), *instances(kengerkit)]:
        print("python", line)
