"""Responds with the kind of handler that FastAPI has chosen."""

from fastapi import FastAPI, Response

app = FastAPI()


@app.middleware("http")
async def trust_the_proxy(request, forward):
    request.scope["root_path"] = request.headers.get("x-forwarded-prefix", "")
    return await forward(request)


for path in ["/admin/users", "/metrics", "/api/keys"]:
    app.get(path)(lambda: Response("restricted"))
app.get("/{rest:path}")(lambda: Response("open"))
