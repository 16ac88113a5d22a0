"""A WSGI application for gunicorn. Each request makes calls to `payments`, with the methods in its path."""

import contextlib
import os

import requests
from kengerkit import KengerClient

payments = KengerClient.from_env().discover("payments").session()


def app(environ, start_response):
    headers = {"X-Caller": environ["QUERY_STRING"], "X-Process": str(os.getpid())}
    for method in environ["PATH_INFO"].split("/")[1:]:
        with contextlib.suppress(requests.RequestException):
            payments.request(method, "/charge", headers=headers, timeout=5)
    start_response("204 No Content", [])
    return []
