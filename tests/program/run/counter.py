"""A master with one busy child. Prints the stop signals that both have got.

Usage: counter.py [PORT]. It keeps its port, and its shutdown outlasts every delay of `kenger run`.
"""

import os
import signal
import socket
import sys
import time

received = []
for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
    signal.signal(number, lambda number, _: received.append(signal.Signals(number).name))

listeners = [socket.create_server(("127.0.0.1", int(port))) for port in sys.argv[1:]]
reader, writer = os.pipe()
child = os.fork()
if child == 0:
    os.close(writer)
    os.read(reader, 1)
    os._exit(len(received))

# No program is left when a test fails.
signal.alarm(60)
print("program runs", flush=True)
while not received:
    time.sleep(0.02)

time.sleep(4)
os.close(writer)
count = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
print(f"program got {' '.join(received)}, its child {count}", flush=True)
