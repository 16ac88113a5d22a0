"""Clients of an application, and what their anonymous GETs show about a version."""

import base64
import html
import http.client
import json
import re
import time
from dataclasses import dataclass
from http.cookies import SimpleCookie
from urllib.parse import urlencode

from launcher import TIMEOUT_SECONDS, new_host

HOST = "app.example.com"
BROWSER = {
    "User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0",
    "Accept": "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    "Accept-Language": "en-US,en;q=0.5",
}
ASSET = re.compile(r'<(?:script[^>]* src|link(?=[^>]*stylesheet)[^>]* href)=["\'](/[^/][^"\']*)')
CSRF_FIELD = re.compile(r'name="(csrf\w+)"[^>]* value="([^"]*)"')


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def assets(self) -> list[str]:
        return [html.unescape(path) for path in ASSET.findall(self.text)]


class Visitor:
    """A client with a dedicated source address, cookies and a cache of assets."""

    def __init__(self, address: str, headers: dict[str, str], pause_seconds: float = 0) -> None:
        self.address = address
        self.headers = headers
        self.pause_seconds = pause_seconds
        self.source = new_host()
        self.cookies = SimpleCookie()
        self.cached_assets: set[str] = set()

    def open(self, path: str) -> Response:
        """Loads a URL with its scripts and stylesheets."""
        page = self.call("GET", path)
        for asset in page.assets():
            if asset not in self.cached_assets:
                accept = "text/css,*/*;q=0.1" if ".css" in asset else "*/*"
                response = self.send("GET", asset, headers={"Accept": accept, "Referer": f"http://{HOST}{path}"})
                assert response.status == 200, f"GET {asset}: {response.status}"
                self.cached_assets.add(asset)
        return page

    def submit(self, path: str, **fields: str) -> None:
        """Loads a form and posts it, which must redirect."""
        response = self.post_form(path, **dict(CSRF_FIELD.findall(self.open(path).text)), **fields)
        assert response.status in (302, 303), f"POST {path}: the form was rejected"

    def post_form(self, path: str, **fields: str) -> Response:
        return self.call("POST", path, urlencode(fields), {"Content-Type": "application/x-www-form-urlencoded"})

    def post_json(self, path: str, **fields: object) -> Response:
        return self.call("POST", path, json.dumps(fields), {"Content-Type": "application/json"})

    def authorize(self, user: str, password: str) -> None:
        credentials = base64.b64encode(f"{user}:{password}".encode()).decode()
        self.headers = self.headers | {"Authorization": f"Basic {credentials}"}

    def call(self, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> Response:
        """Pauses, and sends a request that must succeed."""
        time.sleep(self.pause_seconds)
        response = self.send(method, path, body, headers)
        assert response.status < 400, f"{method} {path}: {response.status} {response.text[:200]!r}"
        return response

    def send(self, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> Response:
        headers = {"Host": HOST, **self.headers, **(headers or {})}
        if self.cookies:
            headers["Cookie"] = "; ".join(f"{name}={cookie.coded_value}" for name, cookie in self.cookies.items())

        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS, source_address=(self.source, 0))
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            for cookie in response.headers.get_all("Set-Cookie", []):
                self.cookies.load(cookie)
            return Response(response.status, response.headers, response.read().decode(errors="replace"))
        finally:
            connection.close()


def find_faults(visitor: Visitor, pages: dict[str, str]) -> list[tuple[str, str]]:
    """Returns the kind and description of each page's fault. `pages` maps paths to a string that they contain."""
    origin = visitor.headers.get("Origin")
    faults = []
    for path, text in pages.items():
        page = visitor.send("GET", path)
        if page.status != 200:
            faults.append(("status", f"{path} returns {page.status}"))
        elif lost := [asset for asset in page.assets() if visitor.send("GET", asset).status != 200]:
            faults.append(("assets", f"{path} cannot load {lost[0]}"))
        elif text not in page.text:
            faults.append(("content", f"{path} lacks {text!r}"))
        elif origin and page.headers["Access-Control-Allow-Origin"] != origin:
            faults.append(("cors", f"{path} does not allow the origin {origin}"))
    return faults
