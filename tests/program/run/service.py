"""A service that knows nothing of Kenger. Prints its requests and signals.

Usage: service.py PORT READY_FILE. Health checks fail until the file exists. The second SIGTERM or SIGINT ends the
service with exit code 7.
"""

import http.server
import os
import signal
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.path == "/exit":
            os._exit(0)
        is_ready = self.path != "/api/status" or os.path.exists(sys.argv[2])
        self.answer(200 if is_ready else 503)

    def do_POST(self):
        print("request begins", flush=True)
        self.rfile.read(int(self.headers["Content-Length"]))
        print("request ends", flush=True)
        self.answer(200)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"py")

    def log_message(self, *_):
        pass


def receive(number, _):
    print(f"received {signal.Signals(number).name}", flush=True)
    if number in (signal.SIGTERM, signal.SIGINT):
        received.append(number)
        if len(received) == 2:
            os._exit(7)


received = []
for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1):
    signal.signal(number, receive)
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
# No service is left when a test fails.
parent = os.getppid()
server.service_actions = lambda: os.getppid() == parent or os._exit(1)
server.serve_forever()
