"""Finds out why a request failed. `requests` and urllib3 wrap the cause differently in each phase and version."""

import socket
import ssl
from collections.abc import Iterator
from http import HTTPStatus
from typing import Optional

import requests
from urllib3.exceptions import NewConnectionError

from ..exceptions import KengerKitError, ServerError, TrustError

#: Maximum number of nested errors that are examined.
CAUSES_MAX = 8
#: The errors of a failed connection in the standard library, urllib3, httpx and aiohttp, which need not be installed.
CONNECT_ERRORS = frozenset(
    [
        "ConnectionRefusedError",
        "ConnectTimeoutError",
        "ConnectError",
        "ConnectTimeout",
        "ClientConnectorError",
        "ConnectionTimeoutError",
    ]
)


def is_rejection(error: Optional[Exception]) -> bool:
    """Returns whether a retry with the same settings does not help."""
    if isinstance(error, KengerKitError):
        return not isinstance(error, ServerError) and error.code != HTTPStatus.TOO_MANY_REQUESTS
    return isinstance(error, TrustError)


def is_denial(error: Optional[Exception]) -> bool:
    """Returns whether the registry has rejected the token. A 401 or 403 alone may come from a proxy."""
    return isinstance(error, KengerKitError) and error.error in ("unauthenticated", "permission_denied")


def is_connect_failure(error: Exception) -> bool:
    """Returns whether a request of `requests` has failed before it had a connection."""
    reason = getattr(error.args[0], "reason", None) if error.args else None
    return isinstance(error, requests.ConnectTimeout) or isinstance(reason, NewConnectionError)


def has_not_connected(error: BaseException) -> bool:
    """As `is_connect_failure`, for any client library."""
    names = {kind.__name__ for cause in _causes(error) for kind in type(cause).__mro__}
    return not names.isdisjoint(CONNECT_ERRORS)


def is_refusal(error: BaseException) -> bool:
    """Returns whether nothing listens on the port."""
    return any(isinstance(cause, ConnectionRefusedError) for cause in _causes(error))


def is_timeout(error: BaseException) -> bool:
    return any(isinstance(cause, socket.timeout) for cause in _causes(error))


def is_handshake_timeout(error: BaseException) -> bool:
    """Only the message of `ssl` tells this timeout from one that follows the request."""
    return any(isinstance(cause, socket.timeout) and "handshake" in str(cause) for cause in _causes(error))


def describe(error: BaseException) -> str:
    """Says why a connection broke, without the texts of OpenSSL."""
    return "no response in time" if is_timeout(error) else _tls_break(error) or str(error)


def reword(error: BaseException, member: str) -> None:
    """Replaces the message of a broken TLS connection. The class stays, because callers catch it."""
    if reason := _tls_break(error):
        error.args = (f"{member}: {reason}",)


def _tls_break(error: BaseException) -> Optional[str]:
    for cause in _causes(error):
        if isinstance(cause, (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError)):
            return "the connection was closed"
        if isinstance(cause, ssl.SSLError) and not isinstance(cause, ssl.SSLCertVerificationError):
            # Such as TLSV1_ALERT_ACCESS_DENIED.
            reason = getattr(cause, "reason", None) or "protocol error"
            return f"the connection broke ({reason.rpartition('ALERT_')[2].replace('_', ' ').lower()})"
    return None


def _causes(error: BaseException) -> Iterator[BaseException]:
    for _ in range(CAUSES_MAX):
        yield error
        cause = error.__cause__ or error.__context__
        # What lies behind the error of a socket is one that the caller was handling.
        if cause is None or isinstance(error, (ConnectionError, socket.timeout, ssl.SSLError)):
            return
        error = cause
