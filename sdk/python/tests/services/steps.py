"""Performs the steps on standard input, and prints a line after each. The arguments are members and a token."""

import hashlib
import multiprocessing
import os
import queue
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from kengerkit import KengerClient, ServiceRegistry

client = KengerClient(sys.argv[1].split(","), sys.argv[2])
kept = []


def start(namespace, host, port, health_path=None):
    ServiceRegistry(client, namespace, int(port), host, health_path=health_path).start()


def register_and_start(namespace, host, port):
    registry = ServiceRegistry(client, namespace, int(port), host)
    registry.register()
    registry.start()


def serve(name, host, port):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(name.encode())

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer((host, int(port)), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def listen_unix(path):
    kept.append(socket.create_server(path, family=socket.AF_UNIX))


def spawn_server(host, port):
    kept.append(subprocess.Popen([sys.executable, __file__, *sys.argv[1:]], stdin=-1, stdout=-1, text=True))
    print("serve child", host, port, file=kept[-1].stdin, flush=True)
    kept[-1].stdout.readline()


def limits(idle_timeout, delay_max, busy_divisor=100):
    from kengerkit._registration import port_guard

    port_guard.IDLE_TIMEOUT = float(idle_timeout)
    port_guard.BUSY_CPU_TIME = float(idle_timeout) / float(busy_divisor)
    port_guard.DELAY_MAX = float(delay_max)


def warn_after(seconds):
    from kengerkit._registration import port_guard

    port_guard.WARN_AFTER = float(seconds)


def await_looks():
    """Waits until each registration has looked at its port several more times. It acts on a look before the next."""
    from kengerkit._registration.port_guard import PortGuard

    lookers = queue.Queue()
    look = PortGuard.look
    PortGuard.look = lambda guard: lookers.put(threading.current_thread()) or look(guard)

    threads = [thread for thread in threading.enumerate() if thread.name == "kengerkit"]
    looks = Counter()
    while min(looks[thread] for thread in threads) < 5:
        looks[lookers.get(timeout=60)] += 1
    PortGuard.look = look


def start_manager():
    kept.append(multiprocessing.get_context("fork").Manager())


def starve(seconds):
    """Computes beside a process that takes nearly all the CPU time."""
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    rival = subprocess.Popen(["timeout", seconds, "sh", "-c", "while :; do :; done"])
    os.nice(19)
    while rival.poll() is None:
        # Releases the GIL, so that the SDK's thread keeps running.
        hashlib.sha256(bytes(1 << 20))


def compute(seconds):
    end = time.monotonic() + float(seconds)
    while time.monotonic() < end:
        pass


for line in sys.stdin:
    step, *arguments = line.split()
    globals()[step](*arguments)
    print("done", flush=True)
