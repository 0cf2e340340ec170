"""A fuzz target for the replica: malicious entries and fork proofs, delivered in two orders."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from capability.entry import decode_signed_header
from capability.errors import FormError
from capability.keys import SeedSigner
from mesh.core.errors import ProtocolViolation
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.engine.wire import decode_message
from tests.fuzz.packed import pack, unpack
from tests.fuzz.resigning import Resigner
from tests.fuzz.target import KIB, InvariantError, Target
from tests.mesh.replica.checks import observable_state, observer
from tests.mesh.replica.histories import History, history
from tests.mesh.replica.world import Node, seed

STEPS_MAX: Final = 64
#: Rounds of redelivery within which a replica must stop changing.
ROUNDS_MAX: Final = 8
_NAMES: Final = ("acme", "bob", "carol", "dave", "erin")
_SEEDS: Final = range(8)


@cache
def _history(number: int) -> History:
    return history(number, steps=5)


def _replica(data: bytes) -> None:
    """
    Deliver a list of entries and fork proofs, re-signed with the members' keys.

    Two replicas receive them in opposite orders until nothing changes. They must end in the same
    state, also after a restart.
    """
    try:
        script = unpack(data)
    except ValueError, RecursionError:
        return
    if not isinstance(script, list):
        return
    mesh = _history(0).mesh
    resigner = Resigner(mesh.id, [SeedSigner(seed(name)) for name in _NAMES])
    items = [found for step in script[:STEPS_MAX] if (found := _item(resigner, step)) is not None]
    one, two = observer(mesh), observer(mesh)
    before = _deliver_until_stable(one, items)
    one.reload()
    if observable_state(one) != before:
        raise InvariantError("state differs after a restart")
    if _deliver_until_stable(two, items[::-1]) != before:
        raise InvariantError("state depends on the order of entries")


def _item(resigner: Resigner, step: Any) -> bytes | None:
    try:
        return pack(resigner.resign(step)) if isinstance(step, list) else None
    except ValueError:
        return None


def _deliver_until_stable(node: Node, items: list[bytes]) -> object:
    """Deliver all *items* repeatedly until the replica's state stops changing."""
    before, rounds = None, 0
    while before != (before := observable_state(node)):
        rounds += 1
        if rounds > ROUNDS_MAX:
            raise InvariantError(f"not stable after {ROUNDS_MAX} rounds")
        for item in items:
            _deliver(node, item)
    return before


def _deliver(node: Node, item: bytes) -> None:
    """Deliver one entry, or one fork proof that decodes as a peer message."""
    replica = node.replica
    halves = unpack(item)
    if len(halves) != 2:
        node.run(replica.receive([item], node.now)[1])
        return
    try:
        decode_message(pack([12, *halves]), size_max=MESSAGE_BYTES_MAX)
        first, second = (decode_signed_header(tuple(_plain(half))) for half in halves)
    except ProtocolViolation, FormError:
        return
    node.run(replica.receive_proof(first, second, node.now)[1])


def _plain(half: list[Any]) -> Iterator[Any]:
    yield from (pack(list(part)) if isinstance(part, list) else part for part in half)


def _seeds() -> Iterator[bytes]:
    for number in _SEEDS:
        generated = _history(number)
        entries = [unpack(entry.encode()) for entry in generated.entries]
        proofs = [
            [list(half.value()) for half in sorted(halves, key=lambda half: half.id)]
            for halves in generated.proofs
        ]
        yield pack(entries + proofs)
        yield pack(entries[-4:] + proofs)


TARGETS: Final = (Target("replica", _replica, _seeds, size_max=16 * KIB, memory=(16 << 20, 2_000)),)
