"""
Addresses as text, and the addresses that lead through an SSH host.

An SSH address is `("ssh://[USER@]HOST[:PORT]", port)`: a port on that host's loopback interface. It
is a host and a port like any other, so nodes store and forward it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

SSH: Final = "ssh://"
#: The state of a tunnel whose first attempt has not ended.
CONNECTING: Final = "still connecting"
#: No part starts with `-` or contains shell syntax, which a `ProxyCommand` would expand.
_SSH_HOST: Final = (
    r"ssh://(?:(?P<user>\w[\w.@+-]{0,63})@)?"
    r"(?:(?P<name>\w[\w.-]{0,159})|\[(?P<ipv6>[0-9a-fA-F:.]{2,45})\])(?::(?P<port>\d{1,5}))?"
)
_PORT_MAX: Final = 65_535
#: The ranges that the Internet does not route: RFC 1918, carrier NAT, link-local, unique local.
_PRIVATE: Final = (
    r"(10|192\.168|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7])|169\.254)"
    r"(\.\d+)+:|\[(fe80|f[cd]\w\w):|.*\.local\.?:"
)
_LOCAL: Final = r"(::ffff:)?127(\.\d+)+|0\.0\.0\.0|::1?|localhost"


class SshHost(NamedTuple):
    """An SSH destination. An empty user and port 0 leave those to the user's SSH configuration."""

    name: str
    user: str = ""
    port: int = 0

    def __str__(self) -> str:
        user = self.user and f"{self.user}@"
        port = f":{self.port}" if self.port else ""
        return f"{SSH}{user}{_bracketed(self.name)}{port}"


def ssh_host(text: str) -> SshHost | None:
    """Parse `ssh://[USER@]HOST[:PORT]`, or return None."""
    found = re.fullmatch(_SSH_HOST, text, re.ASCII)
    if found is None or not 0 < int(found["port"] or 1) <= _PORT_MAX:
        return None
    return SshHost(found["name"] or found["ipv6"], found["user"] or "", int(found["port"] or 0))


def ssh_hosts_in(addresses: Iterable[str]) -> list[SshHost]:
    """Return the valid SSH hosts of addresses in text form, each once."""
    hosts = (ssh_host(text.rpartition("/")[0]) for text in addresses)
    return list(dict.fromkeys(host for host in hosts if host is not None))


def is_ssh(address: tuple[str, int]) -> bool:
    """Whether *address* leads through an SSH host."""
    return address[0].startswith(SSH)


def is_tunnel(address: tuple[str, int]) -> bool:
    """Whether *address* leads through a third machine, which it names by a URL."""
    return "://" in address[0]


def is_local(address: tuple[str, int]) -> bool:
    """Whether *address* means the machine that dials it."""
    return re.fullmatch(_LOCAL, address[0]) is not None


def text_of(address: tuple[str, int]) -> str:
    """Format an address as HOST:PORT, with IPv6 hosts in brackets, or as a URL."""
    host, port = address
    if is_tunnel(address) and not is_ssh(address):
        return host
    return f"{host}/{port}" if is_ssh(address) else f"{_bracketed(host)}:{port}"


def is_private(text: str) -> bool:
    """Whether an address in text form can be reached only from its own network."""
    return re.match(_PRIVATE, text) is not None


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
