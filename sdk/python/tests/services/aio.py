"""An aiohttp service that responds with its process id. With --late, it registers inside the running event loop."""

import asyncio
import os
import sys
from pathlib import Path

from aiohttp import web

from kengerkit import KengerClient, ServiceRegistry

registry = ServiceRegistry.from_env(KengerClient(os.environ["REGISTRY"], "defaultToken"))
if "--late" not in sys.argv:
    registry.start()


async def index(_: web.Request) -> web.Response:
    return web.Response(text=str(os.getpid()))


async def start(_: web.Application) -> None:
    registry.start()
    Path(os.environ["STARTED"], str(os.getpid())).touch()


async def clean_up(_: web.Application) -> None:
    # A second signal would interrupt this.
    await asyncio.sleep(0.3)
    (Path.home() / "cleaned-up").touch()


app = web.Application()
app.router.add_get("/", index)
app.on_startup.append(start)
app.on_cleanup.append(clean_up)

if __name__ == "__main__":
    web.run_app(app, host="127.0.0.1", port=registry.port)
