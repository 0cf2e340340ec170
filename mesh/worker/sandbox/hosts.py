"""Which hosts a confined command may reach. These rules open no connection."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from attrs import frozen

from mesh.core.errors import UsageError
from mesh.worker.sandbox.registries import SETS

_WEB_PORTS: Final = (80, 443)
_AUTHORITY: Final = re.compile(
    r"(?P<host>(?:\*\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\])\.?(?::(?P<port>[0-9]{1,5}))?"
)
_NAME_CHARACTERS_MAX: Final = 253


@frozen
class Host:
    """A host and port. In a rule, `*.` matches subdomains, and no port means 80 and 443."""

    name: str
    port: int | None = None

    @classmethod
    def parse(cls, text: str) -> Host | None:
        """Read `HOST` or `HOST:PORT`; return None for anything else."""
        match = _AUTHORITY.fullmatch(text.lower()) if text.isascii() else None
        if match is None or len(match["host"]) > _NAME_CHARACTERS_MAX:
            return None
        name = match["host"].strip("[]")
        port = int(match["port"]) if match["port"] else None
        if match["host"][0] == "[" and not isinstance(_address(name), IPv6Address):
            return None
        return cls(name, port) if port is None or 0 < port < 2**16 else None

    def __str__(self) -> str:
        name = f"[{self.name}]" if ":" in self.name else self.name
        return name if self.port is None else f"{name}:{self.port}"

    @property
    def is_local(self) -> bool:
        """Whether it names this machine in so many words."""
        address = _address(self.name)
        return self.name == "localhost" or (address is not None and address.is_loopback)

    def as_rule(self) -> Host:
        """Return the rule that a user would write to allow this target."""
        return Host(self.name) if self.port in _WEB_PORTS else self

    def covers(self, target: Host) -> bool:
        is_below = self.name.startswith("*.") and target.name.endswith(self.name[1:])
        ports = _WEB_PORTS if self.port is None else (self.port,)
        return (is_below or target.name == self.name) and target.port in ports


def parse_rules(values: Iterable[str]) -> tuple[Host, ...]:
    """Read the hosts in values of `mesh.allowHost`. Raises UsageError."""
    rules = []
    for word in (word for value in values for word in value.replace(",", " ").split()):
        if (rule := Host.parse(word)) is None:
            raise UsageError(
                f"the git setting mesh.allowHost has {word!r:.80}, which is not a host",
                hint=f"use HOST, HOST:PORT or *.DOMAIN, without a scheme; or {', '.join(SETS)}",
            )
        rules.append(rule)
    return tuple(dict.fromkeys(rules))


def refusal(rules: Sequence[Host], target: Host, addresses: Sequence[str] = ()) -> str | None:
    """
    Return why *target* is refused, or None if it is allowed.

    Ask first without *addresses*, since even looking a name up sends it out, and again with those
    that it resolves to. The owner of a listed name must not be able to point it at this
    machine, or at a cloud's metadata service.
    """
    if not any(rule.covers(target) for rule in rules):
        shown = target.as_rule()
        return f"the sandbox refused {shown}; allow it: git config --add mesh.allowHost {shown}"
    for text in addresses:
        address = _address(text)
        is_own = address is not None and (address.is_loopback or address.is_unspecified)
        if address is None or address.is_link_local or (is_own and not target.is_local):
            return (
                f"the sandbox refused {target}, which resolves to the local address {text}; for a "
                f"server on this machine, use and allow localhost:{target.port}"
            )
    return None


def _address(text: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
