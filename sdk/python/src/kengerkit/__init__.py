"""Python SDK of Kenger: keeps a service registered, and reads and writes replicated configuration."""

from .client import KengerClient
from .exceptions import (
    AuthenticationError,
    KengerKitError,
    NotFoundError,
    ServerError,
    TrustError,
    ValidationError,
)
from .registry import ServiceRegistry

__version__ = "0.4.0"
__all__ = [
    "AuthenticationError",
    "KengerClient",
    "KengerKitError",
    "NotFoundError",
    "ServerError",
    "ServiceRegistry",
    "TrustError",
    "ValidationError",
]
