"""
The hosts that a swarm names for its majority, and their stored form.

The rule that uses them is in `mesh.engine.majority`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG
from mesh.core.writes import SetRegister, Write
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.tenants import stored_value
from mesh.worknode.syntax.text import from_json

#: A swarm's register. Every replica requires ADMIN for a write in this namespace.
MAJORITY: Final = (NS_CONFIG, "_majority")
#: How many bytes of its key identify a host. The host's name is only for people, and may be
#: outdated.
_KEY_BYTES: Final = 8
_HOST: Final = re.compile(rf"([^,]*)@([0-9a-f]{{{2 * _KEY_BYTES}}})")


class Host(NamedTuple):
    """A machine that counts towards a swarm's majority."""

    name: str
    key_start: bytes

    @classmethod
    def of(cls, name: str, key: NodeKey) -> Host:
        return cls(name.replace(",", " "), key[:_KEY_BYTES])

    @classmethod
    def read(cls, text: str) -> Host | None:
        match = _HOST.fullmatch(text)
        return cls(match[1], bytes.fromhex(match[2])) if match else None

    def has_key(self, key: bytes) -> bool:
        return key.startswith(self.key_start)


class Hosts(NamedTuple):
    """All such machines of one swarm. Their text is like `a@1f2e3d4c5b6a7980,b@…`."""

    all: tuple[Host, ...]

    @classmethod
    def read(cls, value: object) -> Hosts | None:
        """Return None unless *value* is such a list. The swarm then has plain shares."""
        hosts = list(map(Host.read, value.split(","))) if isinstance(value, str) else [None]
        by_key = {host.key_start: host for host in hosts if host is not None}
        return None if None in hosts else cls(tuple(by_key.values()))

    def text(self) -> str:
        return ",".join(f"{host.name}@{host.key_start.hex()}" for host in self.all)

    @property
    def majority(self) -> int:
        return len(self.all) // 2 + 1

    def among(self, keys: Iterable[NodeKey]) -> frozenset[NodeKey]:
        return frozenset(key for key in keys if any(host.has_key(key) for host in self.all))

    def besides(self, keys: Iterable[bytes]) -> list[Host]:
        known = list(keys)
        return [host for host in self.all if not any(map(host.has_key, known))]


class Majority(NamedTuple):
    """
    A swarm's setting.

    Attributes:
        has_set_share: Whether this setting has also set `when_apart=share`, which its removal then
            undoes.
    """

    hosts: Hosts
    has_set_share: bool


def majority_of(store: Store, swarm: WorknodeId) -> Majority | None:
    match stored_value(store, swarm, MAJORITY):
        case {"hosts": text, "has_set_share": bool(has_set_share)} if hosts := Hosts.read(text):
            return Majority(hosts, has_set_share)
    return None


def hosts_named_by(store: Store, swarm: WorknodeId) -> Hosts | None:
    majority = majority_of(store, swarm)
    return None if majority is None else majority.hosts


def majority_write(swarm: WorknodeId, majority: Majority | None) -> Write:
    if majority is None:
        return SetRegister(swarm, *MAJORITY, None)
    stored = from_json({"hosts": majority.hosts.text(), "has_set_share": majority.has_set_share})
    return SetRegister(swarm, *MAJORITY, stored)
