"""A Socket.IO server and its clients, with long polling only. A session exists on one server.

serve                  prints its address; stops when stdin closes
chat ADDRESS SECONDS   prints how many of 20 sessions get their replies, each within that time
"""

import logging
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import requests
import socketio

SESSIONS = 20


class Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True
    request_queue_size = 128


class QuietHandler(WSGIRequestHandler):
    def log_message(self, *_):
        pass


def serve():
    chat = socketio.Server(async_mode="threading", transports=["polling"])
    chat.on("shout", lambda _, text: text.upper())
    server = make_server("127.0.0.1", 0, socketio.WSGIApp(chat), Server, QuietHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(f"127.0.0.1:{server.server_port}", flush=True)
    sys.stdin.read()


def chat(address, seconds):
    def works(_):
        http = requests.Session()
        http.trust_env = False
        client = socketio.Client(reconnection=False, http_session=http, handle_sigint=False, request_timeout=30)
        connected = threading.Event()
        client.on("connect", connected.set)
        try:
            # If `connect` itself waited, it would not fail before the end of a long poll.
            client.connect(f"http://{address}", transports=["polling"], wait=False)
            replies = (client.call("shout", text, timeout=float(seconds)) == text.upper() for text in "abc")
            return connected.wait(float(seconds)) and all(replies)
        except socketio.exceptions.SocketIOError:
            return False

    with ThreadPoolExecutor(SESSIONS) as threads:
        print(sum(threads.map(works, range(SESSIONS))), flush=True)
    # The clients' threads are still polling.
    os._exit(0)


if __name__ == "__main__":
    logging.disable()
    {"serve": serve, "chat": chat}[sys.argv[1]](*sys.argv[2:])
