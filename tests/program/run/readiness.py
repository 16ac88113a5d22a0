"""A server whose path /ready sends 103 Early Hints, and then 503 until the file `ready` exists. Other paths are 404.
The host shop.example gets 204.

Usage: readiness.py HOST PORT, or without arguments under socket activation.
"""

import http.server
import os
import socket
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = 404
        if self.path == "/exit":
            os._exit(0)
        if self.path == "/ready":
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\n\r\n")
            status = 200 if os.path.exists("ready") else 503
        if self.headers["Host"] == "shop.example":
            status = 204
        self.send_response(status)
        self.end_headers()


if os.getenv("LISTEN_PID") == str(os.getpid()):
    listener = socket.socket(fileno=3)
else:
    family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
    listener = socket.create_server((sys.argv[1], int(sys.argv[2])), family=family)

server = http.server.ThreadingHTTPServer(listener.getsockname(), Handler, bind_and_activate=False)
server.socket = listener
server.serve_forever()
