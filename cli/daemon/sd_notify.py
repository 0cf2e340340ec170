"""
What a node tells the service manager that started it: that it is ready, alive, about to stop.

The protocol is one datagram with lines NAME=VALUE. Who was started by no such manager tells nobody.

Source: sd_notify(3), https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Final, NamedTuple, Self

#: As sd_watchdog_enabled(3) advises: so often within the time after which the node is killed.
_BEATS: Final = 2


class Supervisor(NamedTuple):
    """Where the service manager listens, empty if there is none."""

    address: str = ""
    #: How often it wants to hear of the node, 0: never.
    beat_s: float = 0.0

    @classmethod
    def take(cls) -> Self:
        """What this process was started with; what it starts itself shall not speak for it."""
        address = os.environ.pop("NOTIFY_SOCKET", "")
        usec, pid = os.environ.pop("WATCHDOG_USEC", ""), os.environ.pop("WATCHDOG_PID", "")
        is_meant = usec.isdecimal() and pid in {"", str(os.getpid())}
        return cls(address, int(usec) / 1e6 / _BEATS if is_meant and address else 0.0)

    def tell(self, *lines: str) -> None:
        """Say *lines*; a manager that does not listen is no reason not to run."""
        if not self.address:
            return
        # An @ stands for the zero byte of an abstract name.
        path = "\0" + self.address[1:] if self.address.startswith("@") else self.address
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.setblocking(False)
            channel.sendto("\n".join(lines).encode(), path)
