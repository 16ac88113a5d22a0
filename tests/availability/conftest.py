import ctypes
import os
import subprocess

import pytest

CLONE_NEWNET = 0x4000_0000


@pytest.fixture(autouse=True)
def private_network():
    """Gives the test a loopback interface on which a name server can have port 53, and which no query can leave."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        pytest.skip(f"needs root for a network namespace: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
