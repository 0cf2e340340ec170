"""
Notifications to the service manager: ready, alive and stopping.

Each is one datagram of NAME=VALUE lines. Without a service manager, nothing is sent.

Source: sd_notify(3), https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Final, NamedTuple, Self

#: Pings per watchdog timeout, as sd_watchdog_enabled(3) recommends.
_PINGS: Final = 2


class ServiceManager(NamedTuple):
    """The systemd notification socket (sd_notify); the address is empty if there is none."""

    address: str = ""
    #: The watchdog ping interval, or 0 for none.
    ping_s: float = 0.0

    @classmethod
    def take(cls) -> Self:
        """Read and unset systemd's notification variables, so that children cannot use them."""
        address = os.environ.pop("NOTIFY_SOCKET", "")
        usec = os.environ.pop("WATCHDOG_USEC", "")
        pid = os.environ.pop("WATCHDOG_PID", "")
        is_for_us = usec.isdecimal() and pid in {"", str(os.getpid())}
        return cls(address, int(usec) / 1e6 / _PINGS if is_for_us and address else 0.0)

    def notify(self, *lines: str) -> None:
        """Send NAME=VALUE *lines* to systemd, ignoring errors, which must not stop the node."""
        if not self.address:
            return
        # A leading @ marks an abstract socket name.
        path = "\0" + self.address[1:] if self.address.startswith("@") else self.address
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.setblocking(False)
            channel.sendto("\n".join(lines).encode(), path)
