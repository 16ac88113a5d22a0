"""Recognizes child processes that serve nothing, such as the workers of a pool.

They run the application's top level again, or inherit its objects. Servers start their workers in the same ways, so
only the callers tell the two apart.
"""

import enum
import multiprocessing
import sys
import traceback

#: These load the application in a new interpreter, before its target is known.
LOADERS = ("multiprocessing.spawn", "multiprocessing.forkserver")
#: These call the target of a child. The frames beyond them belong to its parent.
RUNNERS = ("multiprocessing.process", "billiard.process")
POOLS = (
    "multiprocessing.pool",
    "concurrent.futures.process",
    "billiard.pool",
    "loky.process_executor",
    "joblib.externals.loky.process_executor",
)
SERVERS = ("uvicorn", "hypercorn", "granian", "gunicorn", "sanic")

_inherited: list[object] = []


class Caller(enum.Enum):
    """Who calls the SDK."""

    #: The main process, the worker of a server, or a child that was written to make this call.
    APPLICATION = enum.auto()
    #: A module that the worker of a pool imports.
    POOL_IMPORT = enum.auto()
    #: A task or the initializer of a pool.
    POOL_TASK = enum.auto()
    #: A module that a new interpreter imports before it runs its target, which may be a server.
    STARTUP_IMPORT = enum.auto()
    #: A module that the target of any other child imports.
    TARGET_IMPORT = enum.auto()


def find_caller() -> Caller:
    is_import = is_pool = False
    for module, function in _stack():
        if module.partition(".")[0] in SERVERS:
            break
        if module in LOADERS:
            is_pool = "PoolWorker-" in multiprocessing.current_process().name
            return Caller.POOL_IMPORT if is_pool else Caller.STARTUP_IMPORT
        if module in RUNNERS:
            if is_pool:
                return Caller.POOL_IMPORT if is_import else Caller.POOL_TASK
            return Caller.TARGET_IMPORT if is_import else Caller.APPLICATION
        is_import |= function == "<module>"
        is_pool |= module in POOLS
    return Caller.APPLICATION


def will_run_program() -> bool:
    """Called in a fork hook. Returns whether the child is about to run another program."""
    return any(module.rpartition(".")[2] == "subprocess" for module in calling_modules())


def calling_modules() -> list[str]:
    """The innermost comes first."""
    return [module for module, _ in _stack()]


def never_close(owner: object) -> None:
    """Keeps an inherited object from closing its descriptors. The child may have reused their numbers."""
    _inherited.append(owner)


def _stack() -> list[tuple[str, str]]:
    """Returns the module and the function of each caller, the innermost first."""
    frames = traceback.walk_stack(sys._getframe())
    return [(str(frame.f_globals.get("__name__")), frame.f_code.co_name) for frame, _ in frames]
