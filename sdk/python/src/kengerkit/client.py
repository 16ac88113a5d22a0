"""The entry point of the SDK."""

from typing import Callable, Optional
from urllib.parse import quote

from ._calls.balancer import Node
from ._system import settings
from ._transport.credentials import FilePath, Pins
from ._views.cache import Cache
from .config import ConfigClient
from .discovery import Discovery
from .email import EmailClient
from .http import BaseUrl, HttpClient

ENDPOINT_DEFAULT = "http://127.0.0.1:5000"


class KengerClient:
    """A client of the registry.

    `base_url` is the address of one member, or of several as a list or a string with commas. `timeout` is in
    seconds and limits the calls of `config` and `email`. An empty `token` is read from `token_file`, KENGER_TOKEN or
    the file KENGER_TOKEN_FILE.

    With a pinned token, every connection uses TLS. `pin`, `pin_file` and `ca_file` do the same for any token, and
    replace its pin. Without these arguments, KENGER_PIN, KENGER_PIN_FILE and KENGER_CA_FILE apply. Files are reread
    before each request.

    `reason` appears in the audit log with each configuration change of this client.

    Views save their state below `cache_dir` or KENGER_CACHE_DIR, so that a new process can start while the registry is
    down. Otherwise, the configuration is saved in /dev/shm, and nodes in systemd's CACHE_DIRECTORY or the temporary
    directory. With "off", views save nothing.
    """

    def __init__(
        self,
        base_url: BaseUrl,
        token: str = "",
        timeout: float = 30,
        email_token: Optional[str] = None,
        *,
        token_file: Optional[FilePath] = None,
        pin: Optional[Pins] = None,
        pin_file: Optional[FilePath] = None,
        ca_file: Optional[FilePath] = None,
        reason: Optional[str] = None,
        cache_dir: Optional[FilePath] = None,
    ) -> None:
        self._http = HttpClient(
            base_url, token, timeout, token_file=token_file, pin=pin, pin_file=pin_file, ca_file=ca_file
        )
        if reason:
            self._http.session.headers["X-Kenger-Reason"] = quote(reason, safe="")
        self._cache = Cache(self._http._identify, cache_dir)
        self.config = ConfigClient(self._http, cache=Cache(self._http._identify, cache_dir, has_secrets=True))
        self.email = EmailClient(self._http, email_token)

    @classmethod
    def from_env(cls, timeout: float = 30) -> "KengerClient":
        """Reads KENGER_ENDPOINTS and the variables for the token and TLS, as `kenger run` does."""
        return cls(settings.variable("KENGER_ENDPOINTS") or ENDPOINT_DEFAULT, "", timeout)

    def discover(self, namespace: str, on_change: Optional[Callable[[list[Node]], object]] = None) -> Discovery:
        """Follows a namespace in a background thread, which also calls `on_change`. Keep and share the result."""
        return Discovery(self._http, namespace, on_change, cache=self._cache)

    @property
    def base_url(self) -> str:
        """The address of the member that gets the next request."""
        return self._http.base_url

    @property
    def timeout(self) -> float:
        return self._http.timeout
