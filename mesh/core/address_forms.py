"""
Reading addresses as people write them, in an option or a setting.

Each reader raises ValueError, with a message for the person. A pair is already an address.
"""

from __future__ import annotations

import re
from typing import Final

from mesh.core.addresses import SSH
from mesh.core.relays import WEB, read_relay

#: A node listens on every interface by default, on one fixed port so that a firewall can allow it.
#: The port is unassigned.
PORT_DEFAULT: Final = 7340
LISTEN_DEFAULT: Final = f":{PORT_DEFAULT}"
#: The default address of the web UI and the HTTP API.
HTTP_DEFAULT: Final = "127.0.0.1:7380"
#: A name with a dot, or an IP address. A single word is more likely a mistake.
_HOST_ALONE: Final = r"[\w-]+(\.[\w-]+)+|\[[0-9a-fA-F:.]+\]"

Address = tuple[str, int]


def read_address(value: object, default_host: str) -> Address:
    """Read HOST:PORT, with an IPv6 host in brackets. :PORT or PORT alone uses *default_host*."""
    if isinstance(value, tuple):
        return value
    text = str(value)
    text = f":{text}" if text.isdecimal() else text
    host, colon, port = text.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65_535:
        raise ValueError(f"{text!r} is not HOST:PORT, such as 127.0.0.1:{PORT_DEFAULT}")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise ValueError(f"{text!r}: put an IPv6 host in brackets, as in [::1]:{port}")
    return host or default_host, int(port)


def read_listen(value: object) -> Address:
    """Read an address to listen on; without a host, every interface."""
    # This repeats `mesh.transport.tcp.EVERYWHERE`, which is too slow to import for every command.
    return read_address(value, "::")


def read_peer(value: object) -> Address:
    """Read a node's address: HOST[:PORT], or ssh://HOST/PORT on an SSH host."""
    if isinstance(value, str) and value.startswith(WEB):
        raise ValueError("a relay's URL is no node's address; pass it to --relay")
    if isinstance(value, str) and re.fullmatch(_HOST_ALONE, value):
        value = f"{value}:{PORT_DEFAULT}"
    if not isinstance(value, str) or not value.startswith(SSH):
        return read_address(value, "0.0.0.0")  # noqa: S104 - not bound to
    name, _, port = value.removeprefix(SSH).partition("/")
    port = port or str(PORT_DEFAULT)
    if not port.isdecimal() or not 0 < int(port) <= 65_535:
        raise ValueError(f"{value!r} does not end in a node's port, as ssh://HOST/7340 does")
    return read_relay(SSH + name), int(port)


def read_loopback(value: object) -> Address:
    """Read an address for HTTP, whose host must be a loopback address."""
    host, port = read_address(value, "127.0.0.1")
    if not _is_loopback(host):
        raise ValueError(
            f"{host}:{port} is open to other machines, and HTTP is not encrypted: use "
            f"{HTTP_DEFAULT}, and `ssh -L` for remote access"
        )
    return host, port


def _is_loopback(host: str) -> bool:
    from ipaddress import ip_address  # noqa: PLC0415 - imported late

    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
