"""Calls the methods of `ServiceRegistry` that a subclass may override, and finds out why they have failed."""

from contextvars import Context, ContextVar
from typing import Callable, NamedTuple, Optional, Protocol

from ..exceptions import KengerKitError
from .processes import Processes

#: The caller of the current hook. A master calls hooks in its main thread.
caller: ContextVar[Optional["HookCaller"]] = ContextVar("kengerkit", default=None)


class Place(NamedTuple):
    host: str
    #: Names the node in logs and markers.
    address: str
    processes: Processes


class Hooks(Protocol):
    """The methods of `ServiceRegistry`. Subclasses override the public ones, whose errors go to `HookCaller.error`."""

    def register(self) -> bool: ...

    def heartbeat(self) -> bool: ...

    def deregister(self) -> bool: ...

    def _place(self) -> Place: ...

    def _detect_host_again(self) -> bool: ...


class HookCaller:
    def __init__(self, hooks: Hooks) -> None:
        self.hooks = hooks
        self.error: Optional[Exception] = None
        self._context = Context()
        self._context.run(caller.set, self)

    def run(self, hook: Callable[[], Optional[bool]]) -> Optional[bool]:
        return self._context.run(hook)

    def call(self, hook: Callable[[], Optional[bool]]) -> None:
        """Raises the reason if the hook fails. An override that returns nothing fails only if its request did."""
        self.error = None
        succeeded = self.run(hook)
        if succeeded is False or (self.error and not succeeded):
            raise self.error or KengerKitError("an overridden method of ServiceRegistry returned False")
