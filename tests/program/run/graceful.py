"""A server with a graceful shutdown: closes its port at the first signal, and prints all signals when it exits.

Usage: graceful.py PORT [CLEANUP_SECONDS]
"""

import os
import signal
import socket
import sys
import time

# No server is left when a test fails.
signal.alarm(60)

signal.signal(signal.SIGHUP, lambda *_: os.write(1, b"server reloads\n"))

received = []
for number in (signal.SIGTERM, signal.SIGINT):
    if signal.getsignal(number) != signal.SIG_IGN or number == signal.SIGTERM:
        signal.signal(number, lambda number, _: received.append(signal.Signals(number).name))

with socket.create_server(("127.0.0.1", int(sys.argv[1]))):
    print("server listens", flush=True)
    while not received:
        time.sleep(0.02)

time.sleep(float(sys.argv[2]) if len(sys.argv) > 2 else 1)
print(" ".join(["server exits after", *received]), flush=True)
