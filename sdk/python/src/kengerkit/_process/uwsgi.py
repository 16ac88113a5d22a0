"""What uWSGI tells about itself, through the module that it builds into its interpreter."""

import functools
import logging
import os
import sys
from types import ModuleType
from typing import Any, Callable

from .greenlets import is_monkey_patched

log = logging.getLogger("kengerkit")


def module() -> Any:
    """Returns None under any other server, also if the application's tests have mocked the module."""
    uwsgi = sys.modules.get("uwsgi")
    return uwsgi if isinstance(getattr(uwsgi, "opt", None), dict) else None


def is_master() -> bool:
    """Without `--master`, this is the first process until it has forked the others and becomes a worker."""
    return bool(module()) and not is_worker() and module().masterpid() in (0, os.getpid())


def is_worker() -> bool:
    return bool(module() and module().worker_id())


def after_fork(callback: Callable[[], None]) -> None:
    """Calls `callback` in each new worker, mule and spooler, before the hook that the application sets at any time."""
    uwsgi = module()

    def hook() -> None:
        callback()
        uwsgi.post_fork_hook()

    class Module(ModuleType):
        # uWSGI reads its one hook from the module's dictionary. Attribute access, as in uwsgidecorators, uses the slot.
        post_fork_hook = property(lambda _: slot["hook"], lambda _, value: slot.update(hook=value))

    slot = {"hook": getattr(uwsgi, "post_fork_hook", lambda: None)}
    uwsgi.post_fork_hook = hook
    uwsgi.__class__ = Module


def check_options(registers: bool) -> bool:
    """Logs the options that uWSGI lacks, and returns whether threads run in its workers."""
    if not module():
        return True
    stalls = _thread_hints()
    if module().worker_id() <= 1:
        for hint in stalls + (_registration_hints() if registers else []):
            _log_once(hint)
    return not stalls


@functools.cache
def _log_once(hint: str) -> None:
    log.warning("change the options of uWSGI: %s", hint)


def _thread_hints() -> list[str]:
    """Returns what to change so that background threads run while a worker is idle."""
    if is_monkey_patched() and "gevent" not in _enabled_options():
        return ["add --gevent 100, or heartbeats and watches stall in this monkey-patched application"]
    return [] if module().has_threads else ["add --enable-threads, or heartbeats and watches stall between requests"]


def _registration_hints() -> list[str]:
    """Returns what to change so that the node stays online, and is drained before the server stops."""
    uwsgi = module()
    enabled = _enabled_options()
    hints = [
        f"replace --{name} with --{name}-socket and --add-header Connection:close, or requests fail at shutdown"
        for name in {"http", "https"} & enabled
    ]
    if {"http-socket", "https-socket"} & enabled and "close" not in str(uwsgi.opt.get("add-header")).lower():
        hints.append("add --add-header Connection:close, or gateways send requests on connections that uWSGI closes")
    if not uwsgi.masterpid() and uwsgi.numproc > 1:
        hints.append("add --master --die-on-term, or SIGTERM stops only the first worker")
    elif "15 gracefully_kill_them_all" in str(uwsgi.opt):
        hints.append("replace the gracefully_kill_them_all hook with --die-on-term, or the node is not drained")
    elif uwsgi.masterpid() and not {"die-on-term", "exit-on-reload"} & enabled:
        hints.append("add --die-on-term, or SIGTERM restarts the server instead of stopping it")
    if {"cheap", "idle"} & enabled:
        hints.append("replace --cheap and --idle with --cheaper 1, because only workers send heartbeats")
    return hints


def _enabled_options() -> set[str]:
    """Leaves out those that a file turns off, as in `die-on-term = false`. Of repeated values, the last one counts."""
    values = {name: value[-1] if isinstance(value, list) else value for name, value in module().opt.items()}
    off = (b"false", b"off", b"no", b"0")
    return {name for name, value in values.items() if not (isinstance(value, bytes) and value.lower() in off)}
