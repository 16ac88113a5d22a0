"""Finds out which processes listen on a TCP port. Only on Linux."""

import contextlib
import os
import re
import socket
import struct
import sys
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple, Optional, Union

Address = Union[IPv4Address, IPv6Address]

#: The path or abstract name at which a manager or the fork server of `multiprocessing` listens.
MULTIPROCESSING_SOCKET = re.compile(r"/pymp-|^@listener-")


class Listener(NamedTuple):
    address: Address
    port: int
    #: As in /proc/self/fd.
    name: str

    def accepts(self, address: Address) -> bool:
        """Returns whether it gets the connections to this address of the machine. `::` usually includes IPv4."""
        return self.address == address or (self.address.is_unspecified and self.address.version >= address.version)


def listens_here(port: Optional[int] = None) -> bool:
    return holds("self", listeners(port))


def holds(process: str, sockets: set[str]) -> bool:
    """Returns whether the process has one of the sockets open. False where there is no /proc."""
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{process}/fd").iterdir() if sockets else ():
            with contextlib.suppress(OSError):
                if os.readlink(descriptor) in sockets:
                    return True
    return False


def listeners(port: Optional[int]) -> set[str]:
    """Returns the sockets that listen on the port, or on any, named as in /proc/self/fd."""
    return {listener.name for listener in tcp_listeners() if port in (None, listener.port)}


def tcp_listeners() -> Iterator[Listener]:
    listening = "0A"
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(OSError), Path(table).open() as rows:
            rows.readline()
            for row in rows:
                _, local, _, state, _, _, _, _, _, inode, *_ = row.split()
                # Linux lists listeners first. The connections of a busy machine take seconds to read.
                if state != listening:
                    break
                address, port = local.split(":")
                yield Listener(_parse_address(address), int(port, 16), f"socket:[{inode}]")


def unix_listeners() -> set[str]:
    """Returns the Unix sockets that may serve requests, named as in /proc/self/fd."""
    accepts_connections = "00010000"
    try:
        rows = Path("/proc/net/unix").read_text(errors="replace").splitlines()
    except OSError:
        return set()

    listening = (row for row in map(str.split, rows) if len(row) > 6 and row[3] == accepts_connections)
    return {f"socket:[{row[6]}]" for row in listening if not MULTIPROCESSING_SOCKET.search(row[-1])}


def is_served(host: str, port: int, timeout: float) -> bool:
    """Returns whether a server listens there.

    The kernel may give the attempt the very port that it tries, and the socket then connects to itself. That is no
    server, and it is reset, because TIME-WAIT would keep the real one from listening for a minute.
    """
    try:
        with socket.create_connection((host, port), timeout) as probe:
            if probe.getsockname() != probe.getpeername():
                return True
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    except OSError:
        pass
    return False


def local_addresses(host: str) -> set[Address]:
    """Returns the addresses of a host that belong to this machine, or to this container."""
    addresses = set()
    with contextlib.suppress(OSError, ValueError):
        for family, _, _, _, target in socket.getaddrinfo(host.strip("[]"), 1, type=socket.SOCK_DGRAM):
            with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
                # Selects a route, and sends nothing.
                probe.connect(target)
                address = ip_address(target[0])
                if address.is_loopback or probe.getsockname()[0] == target[0]:
                    addresses.add(address)
    return addresses


def _parse_address(text: str) -> Address:
    """The kernel prints words of 32 bits in the machine's byte order."""
    words = (int(text[start : start + 8], 16) for start in range(0, len(text), 8))
    address = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
