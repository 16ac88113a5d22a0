"""The token, and the pins or CA file by which a client recognizes its cluster."""

import base64
import codecs
import logging
import os
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Generic, NamedTuple, Optional, TypeVar, Union

from .._system.settings import trim, variable

log = logging.getLogger("kengerkit")

FilePath = Union[str, os.PathLike[str]]
Pins = Union[str, Sequence[str]]
T = TypeVar("T")

#: The start of a pinned token, `kenger1.PIN.SECRET`.
TOKEN_PREFIX = "kenger1."
#: A pinned token, even a corrupt one. The prefix alone does not tell: a member accepts `kenger1.prod.abc`.
PINNED_TOKEN = re.compile(re.escape(TOKEN_PREFIX) + r"((:*[0-9a-fA-F]){16}|.*\.kgt_)")
#: Maximum number of bytes in a token, pin or CA file.
FILE_BYTES_MAX = 1 << 20
#: Maximum number of pins in a list.
PINS_MAX = 8
PEM_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")


@dataclass(frozen=True)
class Trust:
    """A member's certificate must come from one of these CAs."""

    pins: tuple[str, ...]
    #: The certificates of the CA file, as concatenated DER.
    roots: bytes = b""


class Credentials:
    """Takes each setting from its argument, or else from its variable. Raises ValueError if one is invalid."""

    def __init__(
        self,
        token: Optional[str],
        token_file: Optional[FilePath],
        pin: Optional[Pins],
        pin_file: Optional[FilePath],
        ca_file: Optional[FilePath],
    ) -> None:
        token = trim(str(token or ""))
        if not token and token_file is None:
            token = variable("KENGER_TOKEN") or ""
            token_file = variable("KENGER_TOKEN_FILE")
            if token and token_file:
                log.warning("KENGER_TOKEN_FILE is ignored because KENGER_TOKEN is set")
        # A variable must not widen the trust that the program has chosen.
        if pin is None and pin_file is None and ca_file is None:
            pin, pin_file, ca_file = map(variable, ("KENGER_PIN", "KENGER_PIN_FILE", "KENGER_CA_FILE"))

        self._token = _token(token)
        self._token_file = None if token or token_file is None else _File("token_file", token_file, _token)
        self._pins = () if pin is None else _pins(pin if isinstance(pin, str) else ",".join(pin))
        self._pin_file = None if self._pins or pin_file is None else _File("pin_file", pin_file, _pins)
        self._ca_file = None if ca_file is None else _File("ca_file", ca_file, _roots)

    def current(self) -> tuple[str, Optional[Trust]]:
        """Rereads the files. Returns the secret to send, and whom to trust with it."""
        token = self._token_file.current() if self._token_file else self._token
        pins = self._pin_file.current() if self._pin_file else self._pins
        roots = self._ca_file.current() if self._ca_file else b""

        # These replace the token's pin, whose CA may have been retired.
        if pins or roots:
            return token.secret, Trust(pins, roots)
        return token.secret, Trust((token.pin,)) if token.pin else None


class _File(Generic[T]):
    """A setting in a file. It keeps its last valid value while the file is missing or half written."""

    def __init__(self, argument: str, path: FilePath, parse: Callable[[str], T]) -> None:
        # Daemons change their working directory.
        self._path = Path(path).absolute()
        self._name = f"{argument} (KENGER_{argument.upper()}) {self._path}"
        self._parse = parse
        self._has_warned = False
        self._last: Optional[tuple[bytes, T]] = None
        self._value = self._read()
        # A pipe can be read only once.
        self._is_regular = self._path.is_file()

    def current(self) -> T:
        if self._is_regular:
            try:
                self._value = self._read()
                self._has_warned = False
            except ValueError as error:
                if not self._has_warned:
                    log.warning("%s; the previous value stays in effect", error)
                self._has_warned = True
        return self._value

    def _read(self) -> T:
        try:
            with self._path.open("rb") as file:
                content = file.read(FILE_BYTES_MAX + 1)
            if self._last is None or self._last[0] != content:
                self._last = content, self._parse(_text(content))
        except (OSError, ValueError) as error:
            raise ValueError(f"{self._name}: {error}") from None
        return self._last[1]


class _Token(NamedTuple):
    pin: Optional[str]
    secret: str


def certificates(pem: str) -> list[bytes]:
    """Returns the DER of each certificate in a PEM text (RFC 7468, section 5)."""
    return [base64.b64decode(block) for block in PEM_CERTIFICATE.findall(pem)]


def _text(content: bytes) -> str:
    if len(content) > FILE_BYTES_MAX:
        raise ValueError(f"the file is larger than {FILE_BYTES_MAX} bytes")

    # Windows PowerShell writes UTF-16.
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = trim(content.decode("utf-16" if is_utf16 else "utf-8"))
    if not text:
        raise ValueError("the file is empty")
    return text


def _token(text: str) -> _Token:
    if not text.isprintable():
        # The error of `requests` would contain the token.
        raise ValueError("the token contains a line break or a control character; it must be a single line")
    if not PINNED_TOKEN.match(text):
        return _Token(None, text)

    # Treating a malformed token as unpinned would send it in plaintext.
    pin, _, secret = text.removeprefix(TOKEN_PREFIX).partition(".")
    if not secret:
        raise ValueError(f"a pinned token is {TOKEN_PREFIX}PIN.SECRET, but the secret is missing")
    return _Token(_pin(pin, "the token's pin"), secret)


def _pins(text: str) -> tuple[str, ...]:
    words = trim(text).replace(",", " ").split()
    if not 1 <= len(words) <= PINS_MAX:
        raise ValueError(f"expected 1 to {PINS_MAX} pins, found {len(words)}")
    return tuple(_pin(word, "a pin") for word in words)


def _pin(text: str, what: str) -> str:
    """Also accepts OpenSSL's upper case and colons. The error omits the text, which may be a misplaced token."""
    digits = text.replace(":", "").lower()
    if not re.fullmatch("[0-9a-f]{64}", digits):
        raise ValueError(f"{what} must have 64 hexadecimal digits, as `kenger pin` prints them")
    return digits


def _roots(pem: str) -> bytes:
    try:
        roots = b"".join(certificates(pem))
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=roots)
    except (ssl.SSLError, ValueError):
        raise ValueError("expected PEM certificates, such as ca.pem from a member's data directory") from None
    return roots
