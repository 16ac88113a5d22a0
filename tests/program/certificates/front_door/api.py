"""A FastAPI service that does not know its public prefix."""

from fastapi import FastAPI, WebSocket

app = FastAPI()


@app.get("/cart")
def cart():
    return {"items": 2}


@app.websocket("/echo")
async def echo(socket: WebSocket):
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(text)
