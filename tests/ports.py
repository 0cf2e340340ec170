"""Ports for tests that must know an address while nothing listens on it."""

from __future__ import annotations

import itertools
import os
import socket
from contextlib import suppress

#: Below the ports that systems hand out for port 0 and for connections (Linux: from 32768).
_FIRST = 20_000
_WORKERS, _EACH = 12, 1_000
#: The process id keeps two test runs on one machine apart.
_offsets = itertools.count(os.getpid())


def free_port() -> int:
    """
    Return a loopback port that stays free until the test listens on it.

    A port that came from binding port 0 does not: the system may give it to any other process.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % _WORKERS
    for offset in itertools.islice(_offsets, _EACH):
        port = _FIRST + worker * _EACH + offset % _EACH
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
    raise OSError(f"all {_EACH} ports from {_FIRST + worker * _EACH} are in use")


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"
