"""Drives Chromium by the WebDriver protocol.

Each application shows its version in <h1> once it works, and the result of its only button in <output>.
"""

import json
import os
import re
from typing import Any

from launcher import PROXY_PORT, Processes, environment, eventually, fetch

# Without TLS, Chromium sends `Sec-Fetch-*` only to names below localhost.
HOST = "shop.localhost"
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
]


class Browser:
    def __init__(self, processes: Processes, gateway_host: str) -> None:
        processes.spawn("driver", "chromedriver", "--port=0", env=environment(HOME=str(processes.directory)))
        port = eventually(lambda: re.search(r"successfully on port (\d+)\.", processes.log_tail("driver")))[1]
        self.driver = f"127.0.0.1:{port}"
        self.session = "/session"

        flags = [
            *FLAGS,
            f"--user-data-dir={processes.directory / 'profile'}",
            f"--host-resolver-rules=MAP {HOST} {gateway_host}, MAP * ~NOTFOUND",
        ]
        created = self._post("", capabilities={"alwaysMatch": {"goog:chromeOptions": {"args": flags}}})
        self.session += f"/{created['sessionId']}"
        processes.callback(fetch, self.driver, self.session, method="DELETE")

    def open(self) -> str:
        """Loads the start page, and returns its version."""
        self._post("/url", url=f"http://{HOST}:{PROXY_PORT}/")
        return self._text("h1")

    def submit(self) -> str:
        """Clicks the button, and returns the result."""
        self._post("/execute/sync", script="document.querySelector('button').click()", args=[])
        return self._text("output")

    def visit_as_new_user(self) -> str:
        self._post("/goog/cdp/execute", cmd="Network.clearBrowserCookies", params={})
        self.open()
        return self.submit()

    def new_tab(self, version: str) -> str:
        """Loads the start page in a new tab until it has this version, and returns the tab."""
        tab = self._post("/window/new", type="tab")["handle"]
        self._post("/window", handle=tab)
        eventually(self.open, version)
        return tab

    def submit_in(self, tab: str) -> str:
        self._post("/window", handle=tab)
        return self.submit()

    def _text(self, selector: str) -> str:
        script = "return document.querySelector(arguments[0])?.textContent"
        return eventually(lambda: self._post("/execute/sync", script=script, args=[selector]))

    def _post(self, path: str, **body: object) -> Any:
        return json.loads(fetch(self.driver, self.session + path, body))["value"]
