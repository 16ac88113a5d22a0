"""A web server and a name server that fail on demand."""

import socket
import struct
import threading
from contextlib import suppress

from launcher import new_host

PORT = 8080

# RFC 1035, sections 3.2.2 and 4.1.1.
TYPE_A = 1
NOERROR, SERVFAIL, NXDOMAIN, REFUSED = 0, 2, 3, 5
HEADER_BYTES = 12


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


class WebServer:
    """Responds to everything with its name: with 200, or with 500 while it is sick."""

    def __init__(self, name, keeps_alive=True):
        self.name = name
        self.host = new_host()
        self.keeps_alive = keeps_alive
        self.is_sick = False
        self._listener = None
        self._connections = set()

    def open(self):
        if not self._listener:
            self._listener = socket.create_server((self.host, PORT))
            self._acceptor = in_background(self._accept, self._listener)

    def close(self):
        if not self._listener:
            return

        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener = None
        self._acceptor.join()
        for connection in list(self._connections):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener):
        with listener, suppress(OSError):
            while True:
                connection, _ = listener.accept()
                self._connections.add(connection)
                in_background(self._serve, connection)

    def _serve(self, connection):
        with connection, suppress(OSError):
            while connection.recv(4096):
                head = f"HTTP/1.1 {500 if self.is_sick else 200} -\r\nContent-Length: {len(self.name)}\r\n"
                closing = "" if self.keeps_alive else "Connection: close\r\n"
                connection.sendall(f"{head}{closing}\r\n{self.name}".encode())
        self._connections.discard(connection)


class NameServer:
    """Has an A record for each of `records`. `fault` is None or a key of `FAULTS`."""

    #: The response codes for A and AAAA. None is no response.
    FAULTS = {  # noqa: RUF012
        "silent": (None, None),
        "servfail": (SERVFAIL, SERVFAIL),
        "refused": (REFUSED, REFUSED),
        "A fails": (SERVFAIL, NOERROR),
        "A is lost": (None, NOERROR),
    }

    def __init__(self, host):
        self.host = host
        self.records = {}
        self.fault = None
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((host, 53))
        in_background(self._serve)

    def _serve(self):
        while True:
            query, client = self._socket.recvfrom(512)
            if response := self._respond(query):
                self._socket.sendto(response, client)

    def _respond(self, query):
        labels = []
        end = HEADER_BYTES
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        is_a = query[end + 2] == TYPE_A
        address = self.records.get(".".join(labels))

        code = self.FAULTS.get(self.fault, [NOERROR if address else NXDOMAIN] * 2)[0 if is_a else 1]
        if code is None:
            return None

        answer = b""
        if is_a and code == NOERROR:
            answer = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 0, 4) + socket.inet_aton(address)
        return (
            query[:2]
            + struct.pack("!5H", 0x8180 | code, 1, bool(answer), 0, 0)
            + query[HEADER_BYTES : end + 5]
            + answer
        )
