"""A stand-in for a wrapper. Runs a command, and exits with it.

Usage: wrapper.py MODE COMMAND...

| mode    | at a stop signal                                                     | as            |
|---------|----------------------------------------------------------------------|---------------|
| drop    | does nothing                                                         | npm 10.2      |
| leave   | forwards it, and exits                                               | Yarn 1        |
| group   | signals the command's session, and again when the command has exited | dumb-init     |
| restart | forwards it. Until then, it restarts the command                     | watchmedo     |
| quit    | sends SIGQUIT instead. The mode may also be the option `--quit`      | `--rewrite`   |
"""

import contextlib
import os
import signal
import subprocess
import sys

mode = sys.argv[1].removeprefix("--")
is_stopping = False


def signal_group(number):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child.pid, number)


def stop(number, _):
    global is_stopping
    is_stopping = True
    if mode == "group":
        signal_group(number)
    elif mode != "drop":
        os.kill(child.pid, signal.SIGQUIT if mode == "quit" else number)
    if mode == "leave":
        os._exit(1)


# No wrapper is left when a test fails.
signal.alarm(60)
signal.signal(signal.SIGTERM, stop)
signal.signal(signal.SIGINT, stop)
while True:
    child = subprocess.Popen(sys.argv[2:], start_new_session=mode == "group")
    code = child.wait()
    if mode != "restart" or is_stopping:
        break

if mode == "group":
    signal_group(signal.SIGTERM)
sys.exit(code if code >= 0 else 128 - code)
