"""
What members tell a node in their hellos that it cannot find out for itself.

- The address at which they dialled the node. A cloud machine does not see its public address.
- The founder's name, which unlike those of other members is not in the log.

Neither is signed. An address only says where to try a handshake, and a name is only displayed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.errors import FormError
from capability.form import Value, array, text
from capability.ids import NodeKey
from crdt.classes import define
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.addresses import is_local, is_tunnel
from mesh.core.effects import Effect, Persist
from mesh.core.inputs import Address
from mesh.core.ports import LogReader
from mesh.core.records import PutMeta
from mesh.gossip.limits import PEER_BYTES_MAX, TEXT_BYTES_MAX
from mesh.gossip.membership import Membership
from mesh.gossip.messages import EXT_DIALLED, EXT_FOUNDER, Hello, read_address

META_DIALLED: Final = "dialled"
#: How many dialled addresses are kept: enough for a public IPv4 and a public IPv6 address. More
#: would displace the node's own addresses.
DIALLED_MAX: Final = 2


@define
class Hints:
    """The hints that this node has received, and those that it passes on."""

    founder: NodeKey
    membership: Membership
    #: Where members have reached this node, apart from its own addresses; the newest first.
    dialled: tuple[Address, ...] = ()
    _reported_name: str = ""

    @classmethod
    def load(cls, reader: LogReader, founder: NodeKey, membership: Membership) -> Hints:
        try:
            stored = decode(reader.meta(META_DIALLED) or b"", size_max=PEER_BYTES_MAX)
            dialled = tuple(map(read_address, array(stored, "addresses", most=DIALLED_MAX)))
        except CodecError, FormError:
            dialled = ()
        return cls(founder, membership, dialled)

    @property
    def founder_name(self) -> str:
        """The founder's name, as reported by the founder itself or else by another member."""
        target = self.membership.targets.get(self.founder)
        return target.name if target is not None and target.name else self._reported_name

    def for_peer(self, peer: NodeKey, dialled: Address | None) -> tuple[tuple[int, Value], ...]:
        """Return the `ext` pairs for a hello to *peer*. *dialled* is None on an inbound link."""
        pairs: list[tuple[int, Value]] = []
        if dialled is not None and _is_shareable(dialled):
            pairs.append((EXT_DIALLED, dialled))
        if peer != self.founder and self.founder_name:
            pairs.append((EXT_FOUNDER, self.founder_name))
        return tuple(pairs)

    def on_hello(self, hello: Hello, own: Sequence[Address]) -> list[Effect]:
        """Record the hints in a member's *hello*. *own* has the addresses in this node's hello."""
        values = dict(hello.ext)
        try:
            if EXT_FOUNDER in values:
                self._reported_name = text(values[EXT_FOUNDER], "name", most=TEXT_BYTES_MAX)
            address = read_address(values[EXT_DIALLED]) if EXT_DIALLED in values else None
        except FormError:
            return []
        if address is None or address in (*own, *self.dialled) or not _is_shareable(address):
            return []
        self.dialled = (address, *self.dialled)[:DIALLED_MAX]
        return [Persist((PutMeta(META_DIALLED, encode(self.dialled)),))]


def _is_shareable(address: Address) -> bool:
    """Whether a third machine could reach the same node at *address*."""
    return not is_tunnel(address) and not is_local(address)
