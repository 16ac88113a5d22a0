"""Lets an authentication that signs the URL, such as OAuth 1 or AWS Signature 4, sign that of the node.

It runs as usual when a request is prepared, with the placeholder. If it has read the URL, it runs again for each node.
"""

from typing import Any, Callable, Optional

from requests import PreparedRequest

Auth = Callable[[PreparedRequest], PreparedRequest]


class _Watched(PreparedRequest):
    @property
    def url(self) -> Any:
        vars(self)["is_url_read"] = True
        return vars(self)["url"]

    @url.setter
    def url(self, url: Any) -> None:
        vars(self)["url"] = url


class Signer:
    """Stands in for the authentication of one request."""

    def __init__(self, auth: Auth) -> None:
        self._auth = auth
        #: The request before and after an authentication that has to be repeated.
        self._versions: Optional[tuple[PreparedRequest, PreparedRequest]] = None

    def __call__(self, request: PreparedRequest) -> PreparedRequest:
        unsigned, hooks = request.copy(), len(request.hooks["response"])
        request.__class__ = _Watched
        try:
            signed = self._auth(request)
        finally:
            request.__class__ = PreparedRequest

        # One that waits for a challenge, as Digest does, keeps a state for each request.
        if vars(request).pop("is_url_read", False) and len(signed.hooks["response"]) == hooks:
            self._versions = unsigned, signed.copy()
        return signed

    def __reduce__(self) -> tuple[Any, ...]:
        """A response can be pickled with its request, but an authentication need not."""
        return type(None), ()

    def sign(self, request: PreparedRequest, address: Callable[[PreparedRequest], PreparedRequest]) -> PreparedRequest:
        """Returns the request for a node. One that the program has edited since its preparation is sent as it is."""
        if self._versions:
            unsigned, signed = self._versions
            if (request.url, request.headers) == (signed.url, signed.headers) and request.body is signed.body:
                addressed = address(unsigned)
                addressed.prepare_auth(self._auth)
                return addressed
        return address(request)
