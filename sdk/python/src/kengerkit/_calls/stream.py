"""Ends a call when the program has read the body of its streamed response, or has given it up."""

import contextlib
import threading
from collections.abc import Iterator
from typing import Any, Optional, cast

import requests
from urllib3 import HTTPResponse
from urllib3.exceptions import IncompleteRead

from .call import Call


def end_with_body(call: Call, response: requests.Response) -> None:
    body: Any = response.raw
    # A mounted adapter may return anything as the body.
    if call._begin_stream() and type(body) is HTTPResponse and body.length_remaining != 0:
        # Programs use `raw` too, and a wrapper would not be the file object that they expect.
        body.__class__ = _WatchedBody
        cast(_WatchedBody, body).call = call
    else:
        call._finish(None)


class _WatchedBody(HTTPResponse):
    """All other ways to read end in these methods, and the garbage collector calls `close`."""

    call: Call
    #: The thread that is reading.
    _reader: Optional[int] = None

    def read(self, *positional: Any, **options: Any) -> bytes:
        with self._watching():
            return super().read(*positional, **options)

    def read1(self, *positional: Any, **options: Any) -> bytes:
        with self._watching():
            return super().read1(*positional, **options)

    def read_chunked(self, *positional: Any, **options: Any) -> Any:
        chunks = super().read_chunked(*positional, **options)
        while True:
            with self._watching():
                chunk = next(chunks, None)
            if chunk is None:
                return
            yield chunk

    def close(self) -> None:
        # urllib3 closes a body that is invalid before it raises the error.
        if self._reader != threading.get_ident():
            self.call._finish(GeneratorExit())
        super().close()

    @contextlib.contextmanager
    def _watching(self) -> Iterator[None]:
        self._reader = threading.get_ident()
        try:
            yield
        except BaseException as error:
            self.call._finish(error)
            raise
        finally:
            self._reader = None
        if self.isclosed():
            # Before version 2, urllib3 accepts a body that is too short.
            missing = self.length_remaining
            self.call._finish(IncompleteRead(self.tell(), missing) if missing else None)
