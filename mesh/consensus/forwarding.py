"""
Questions to voters, and their answers, between nodes that have no link with each other.

In a large mesh many ask the same leader, and it has room for few links. So who has a link with any
voter asks by way of that one, which passes it on by its own link and never further.
"""

from __future__ import annotations

from typing import Final

from capability.errors import FormError
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.codec import read_one, write_one
from mesh.consensus.messages import KINDS, Answer, Passed, Question, Said
from mesh.core.limits import MESSAGE_BYTES_MAX

#: Askers of whom it is remembered by whom they have asked.
ROUTES_MAX: Final = 1_024


@define
class Passing:
    """What one node knows of the ways to others; *links* are its own."""

    own: bytes
    links: dict[int, bytes]
    routes: dict[bytes, bytes] = field(factory=dict)

    def route(self, voters: tuple[bytes, ...], to: bytes, said: Said) -> tuple[bytes, Said]:
        """To whom it goes: to a voter that may have a link with *to*, if this node has none."""
        near = self.links.values()
        if to in near or not isinstance(said, Question | Answer):
            return to, said
        known = self.routes.get(to)
        way = known if known in near else next((key for key in voters if key in near), None)
        return (to, said) if way is None else (way, self.wrap(to, said))

    def wrap(self, to: bytes, said: Said) -> Passed:
        return Passed(self.own, to, encode(write_one(said, KINDS)))

    def unwrap(self, sender: bytes, passed: Passed) -> Question | Answer | None:
        """What was said to this node by way of the voter *sender*; None if nobody says it so."""
        try:
            said = read_one(decode(passed.said, size_max=MESSAGE_BYTES_MAX), KINDS)
        except (FormError, CodecError):
            return None
        if not isinstance(said, Question | Answer):
            return None
        self.routes.pop(passed.origin, None)
        self.routes[passed.origin] = sender
        if len(self.routes) > ROUTES_MAX:
            del self.routes[next(iter(self.routes))]
        return said
