"""Python SDK of Kenger: keeps a service registered, discovers others, and reads and writes replicated configuration."""

from ._calls.balancer import Node
from ._calls.call import Call
from .client import KengerClient
from .config_watch import ConfigUpdate, ConfigWatch
from .discovery import Discovery
from .exceptions import (
    AuthenticationError,
    KengerKitError,
    NoNodeError,
    NotFoundError,
    ServerError,
    TrustError,
    ValidationError,
)
from .registry import ServiceRegistry

__version__ = "0.14.0"
__all__ = [
    "AuthenticationError",
    "Call",
    "ConfigUpdate",
    "ConfigWatch",
    "Discovery",
    "KengerClient",
    "KengerKitError",
    "NoNodeError",
    "Node",
    "NotFoundError",
    "ServerError",
    "ServiceRegistry",
    "TrustError",
    "ValidationError",
]
