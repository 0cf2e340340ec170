"""
The URLs of relays: those that `mesh relay` prints, and SSH hosts.

`mesh relay` prints `BASE/wnrelayTOKEN`. A node's address there is `("BASE/ROOM", port)`. Only
tickets have the token in it, `BASE/wnrelayTOKEN/ROOM`, since every other address is passed on and
shown.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from mesh.core.addresses import ssh_host

WEB: Final = ("http://", "https://")
#: Marks the token, so that it can be masked in any text.
TOKEN_PREFIX: Final = "wnrelay"  # noqa: S105
TOKEN: Final = r"[A-Za-z0-9_-]{8,64}"  # noqa: S105
#: Half of the addresses that peers keep for a node.
RELAYS_MAX: Final = 4
#: With the token and a room, a base fits into the 253 bytes of an address's host.
_BASE_CHARACTERS_MAX: Final = 140
_BASE: Final = (
    r"(?P<scheme>(?i:https?))://(?P<host>\w[\w-]{0,62}(?:\.[\w-]{1,63})*|\[[0-9a-fA-F:.]{2,45}\])"
    r"(?::(?P<port>\d{1,5}))?(?P<path>(?:/[\w.~-]+)*)"
)
_PORTS: Final = {"http": 80, "https": 443}
_PORT_MAX: Final = 65_535


class RelayUrl(NamedTuple):
    """The URL of a `mesh relay`. As text it has no token; `whole` has."""

    scheme: str
    #: An IPv6 address is in brackets.
    host: str
    port: int
    path: str
    token: str = ""

    @property
    def authority(self) -> str:
        return self.host if self.port == _PORTS[self.scheme] else f"{self.host}:{self.port}"

    @property
    def whole(self) -> str:
        return f"{self}/{TOKEN_PREFIX}{self.token}"

    def __str__(self) -> str:
        return f"{self.scheme}://{self.authority}{self.path}"

    def __repr__(self) -> str:
        return f"RelayUrl({str(self)!r})"


def relay_url(text: str) -> RelayUrl | None:
    """Parse a relay's URL, with or without a token, or return None."""
    base, _, last = text.rpartition("/")
    has_token = re.fullmatch(TOKEN_PREFIX + TOKEN, last) is not None and not base.endswith("/")
    base, token = (base, last.removeprefix(TOKEN_PREFIX)) if has_token else (text, "")
    found = re.fullmatch(_BASE, base, re.ASCII) if len(base) <= _BASE_CHARACTERS_MAX else None
    if found is None or f"/{TOKEN_PREFIX}" in found["path"]:
        return None
    scheme = found["scheme"].lower()
    port = int(found["port"] or _PORTS[scheme])
    url = RelayUrl(scheme, found["host"].lower(), port, found["path"], token)
    return url if 0 < port <= _PORT_MAX else None


def is_web(address: tuple[str, int]) -> bool:
    """Whether *address* leads through a `mesh relay`."""
    return address[0].startswith(WEB)


def split_address(address: tuple[str, int]) -> tuple[RelayUrl | None, str]:
    """Return the `mesh relay` through which *address* leads, if any, and the room there."""
    url, _, room = address[0].rpartition("/")
    return relay_url(url), room


def relays_in(addresses: Iterable[tuple[str, int]]) -> list[str]:
    """Return the whole URLs of the relays that a ticket's *addresses* name, each once."""
    urls = (split_address(address)[0] for address in addresses)
    return list({str(url): url.whole for url in urls if url and url.token}.values())[:RELAYS_MAX]


def without_tokens(text: str) -> str:
    """Remove the token from each relay's URL in *text*."""
    return re.sub(rf"(?<=[^/])/{TOKEN_PREFIX}[^/\s]*", "", text)


def read_relays(texts: Iterable[object]) -> tuple[str, ...]:
    """Return the relays that a user has named, in their usual spelling. Raises ValueError."""
    relays = tuple(dict.fromkeys(read_relay(str(text)) for text in texts))
    if len(relays) > RELAYS_MAX:
        raise ValueError(f"{len(relays)} relays are named, and the limit is {RELAYS_MAX}")
    return relays


def read_relay(text: str) -> str:
    """Return one relay in its usual spelling. Raises ValueError."""
    text = text.strip().removesuffix("/")
    if host := ssh_host(text):
        return str(host)
    url = relay_url(text)
    if url is None:
        raise ValueError(
            f"{without_tokens(text)!r:.200} is not ssh://[USER@]HOST[:PORT], or the URL that "
            "`mesh relay` prints"
        )
    if not url.token:
        raise ValueError(f"{text!r} has no token; use the whole URL that `mesh relay` prints")
    return url.whole
