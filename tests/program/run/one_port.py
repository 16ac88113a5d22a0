"""Runs a command in a new network namespace whose only ephemeral port is the first argument."""

import fcntl
import os
import socket
import struct
import sys
from pathlib import Path

SIOCSIFFLAGS = 0x8914
IFF_UP = 1

port, *command = sys.argv[1:]
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))
Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{port} {port}")
os.execvp(command[0], command)
