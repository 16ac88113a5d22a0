"""Usage: floods.py HOST HTTP_PORT HTTPS_PORT

Exceeds each limit of the gateway under test, and keeps all connections open. Without the limits, the gateway would
hold more than a gigabyte. Prints "ready", and ends when standard input does.
"""

import contextlib
import socket
import struct
import sys

HOST, HTTP_PORT, HTTPS_PORT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
DATA, HEADERS, RST_STREAM, SETTINGS, CONTINUATION = 0, 1, 3, 4, 9
END_HEADERS = 4
CANCEL = struct.pack(">I", 8)
# POST, http, /, and the authority "a", by HPACK's static table.
POST = b"\x83\x86\x84\x41\x01a"

connections = []


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def flood(count, port, data):
    for _ in range(count):
        connection = socket.create_connection((HOST, port), timeout=30)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connections.append(connection)
        # The gateway may close the connection, or stop reading.
        with contextlib.suppress(OSError):
            connection.settimeout(0.2)
            connection.sendall(data)


def flood_http2(count, frames):
    flood(count, HTTP_PORT, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + b"".join(frames))


def streams(count):
    return range(1, 2 * count, 2)


record = b"\x16\x03\x01\x40\x00"
flood(300, HTTPS_PORT, record + b"\x01\x00\xff\xff" + bytes(16380) + 2 * (record + bytes(16384)))
flood(300, HTTP_PORT, b"GET / HTTP/1.1\r\nHost: a\r\nCookie: " + b"x" * 60_000)
flood_http2(5, (frame(HEADERS, END_HEADERS, n, POST) + frame(RST_STREAM, 0, n, CANCEL) for n in streams(20_000)))
flood_http2(5, [frame(HEADERS, 0, 1, POST)] + [frame(CONTINUATION, 0, 1, b"\x00\x01x\x7e" + b"y" * 126)] * 100_000)
flood_http2(50, (frame(HEADERS, END_HEADERS, n, POST) + frame(DATA, 0, n, bytes(8000)) for n in streams(128)))
flood(40, HTTP_PORT, b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99000000\r\n\r\n" + bytes(10_000_000))
flood(40, HTTP_PORT, b"GET /large HTTP/1.1\r\nHost: a\r\n\r\n")

print("ready", flush=True)
sys.stdin.read()
