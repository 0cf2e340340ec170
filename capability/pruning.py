"""
The signed record of a pruning: the keeper's order, and the manifest that it names by hash.

The order is signed separately, and is not an entry of the keeper's lane. A member that was away
could not chain such an entry, since the entries before it may have been pruned.

Source: docs/development/formats/pruning-order.md.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping
from typing import Final

from attrs import evolve

from capability.bodies import Tip
from capability.entry import LANE_DATA
from capability.errors import FormError
from capability.form import Value, array, ascending, binary, fixed, record, text, unsigned
from capability.ids import DOMAIN_MANIFEST, DOMAIN_ORDER, ID_BYTES, WORKNODE_BYTES, NodeKey, digest
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES, Signer, Verify
from capability.lane import LaneKey
from capability.limits import NAME_BYTES_MAX, NEVER_MS
from crdt.classes import field, frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError

_FORMAT: Final = 1
#: Room for 32 million remembered keys, or half as many kept entries. SQLite stores at most 1 GB.
MANIFEST_BYTES_MAX: Final = 512 * 1024 * 1024
_ORDER_BYTES_MAX: Final = 256
#: Followed by a number from 0, it names the notes of an encrypted mesh, which has at least one.
BOXED: Final = "boxed "


@frozen
class Order:
    """The keeper's signature on the manifest of *size* bytes with the hash *digest*."""

    keeper: NodeKey
    #: 1 for the first pruning of a mesh.
    generation: int
    at_ms: int
    size: int
    digest: bytes
    signature: bytes = b""

    @classmethod
    def sign(
        cls, signer: Signer, mesh_id: bytes, manifest: bytes, *, generation: int, at_ms: int
    ) -> Order:
        hashed = digest(DOMAIN_MANIFEST, manifest)
        order = cls(signer.public, generation, at_ms, len(manifest), hashed)
        return evolve(order, signature=signer.sign(order._signed(mesh_id)))

    def is_signed(self, mesh_id: bytes, verify: Verify) -> bool:
        return verify(self.keeper, self._signed(mesh_id), self.signature)

    def value(self) -> tuple[Value, ...]:
        return self.keeper, self.generation, self.at_ms, self.size, self.digest, self.signature

    def _signed(self, mesh_id: bytes) -> bytes:
        return DOMAIN_ORDER + mesh_id + encode(self.value()[:-1])


def read_order(value: Value) -> Order:
    """Decode an order without verifying it. Raises FormError."""
    keeper, generation, at_ms, size, hashed, signature = record(value, 6, "order")
    return Order(
        NodeKey(fixed(keeper, PUBLIC_BYTES, "order keeper")),
        unsigned(generation, "order generation", least=1),
        unsigned(at_ms, "order at_ms", most=NEVER_MS),
        unsigned(size, "order size", least=1, most=MANIFEST_BYTES_MAX),
        fixed(hashed, ID_BYTES, "order digest"),
        fixed(signature, SIGNATURE_BYTES, "order signature"),
    )


@frozen
class PrunedKeys:
    """
    The ids of pruned items that must not be created again from their shared keys.

    The ids are sorted and concatenated.
    """

    joined: bytes = field(default=b"", repr=False)

    def __len__(self) -> int:
        return len(self.joined) // WORKNODE_BYTES

    def __getitem__(self, at: int) -> bytes:
        if not 0 <= at < len(self):
            raise IndexError(at)
        return self.joined[at * WORKNODE_BYTES : (at + 1) * WORKNODE_BYTES]

    def __contains__(self, node: bytes) -> bool:
        at = bisect_left(self, node)
        return at < len(self) and self[at] == node

    def adding(self, nodes: list[bytes]) -> PrunedKeys:
        """Return these keys and *nodes*. Cost: a search for each of *nodes*, and one copy."""
        parts = []
        start = 0
        for node in sorted(set(nodes)):
            end = bisect_left(self, node) * WORKNODE_BYTES
            if not self.joined.startswith(node, end):
                parts += [self.joined[start:end], node]
                start = end
        return PrunedKeys(b"".join([*parts, self.joined[start:]]))


@frozen
class Manifest:
    """What remains of the log up to each lane's floor."""

    #: Work that ended before this instant may be gone.
    horizon_ms: int
    floors: Mapping[LaneKey, Tip]
    #: The last entries of the lanes that this pruning drops altogether.
    departed: Mapping[LaneKey, Tip]
    #: The concatenated ids of the kept entries, in the order in which to store them.
    kept: bytes = field(repr=False)
    #: By entry id: the hash of its blanked body.
    blanked: Mapping[bytes, bytes] = field(repr=False)
    keys: PrunedKeys
    #: For each entry that defines a gate, by its id: the seq of the first data entry that each
    #: author wrote after seeing the gate.
    seen: Mapping[bytes, Mapping[NodeKey, int]] = field(repr=False)
    #: What features must remember of the pruned items, such as the sums of budgets.
    notes: Mapping[str, bytes] = field(repr=False)

    @property
    def count(self) -> int:
        """The number of kept entries."""
        return len(self.kept) // ID_BYTES

    @property
    def is_encrypted(self) -> bool:
        """Whether no entry that it keeps has a full reader's operations in plain text."""
        return f"{BOXED}0" in self.notes

    def floor(self, author: NodeKey, lane: int) -> int:
        """Return the seq up to which a lane is pruned, or 0."""
        tip = self.floors.get((author, lane))
        return 0 if tip is None else tip[0]

    def encode(self) -> bytes:
        floors, departed = (
            sorted((*key, *tip) for key, tip in tips.items())
            for tips in (self.floors, self.departed)
        )
        seen = sorted((entry, sorted(seqs.items())) for entry, seqs in self.seen.items())
        entries = self.kept, sorted(self.blanked.items())
        memory = self.keys.joined, seen, sorted(self.notes.items())
        return encode((_FORMAT, self.horizon_ms, floors, departed, *entries, *memory))


def decode_manifest(data: bytes) -> Manifest:
    """Decode a manifest. Raises FormError."""
    fields = record(_decode(data, MANIFEST_BYTES_MAX), 9, "manifest")
    version, horizon_ms, floors, departed, kept, blanked, keys, seen, notes = fields
    unsigned(version, "manifest format", least=_FORMAT, most=_FORMAT)
    return Manifest(
        unsigned(horizon_ms, "manifest horizon_ms", most=NEVER_MS),
        _tips(floors),
        _tips(departed),
        _joined(kept, ID_BYTES),
        {entry: fixed(it, ID_BYTES, "manifest hash") for entry, it in _by_id(blanked)},
        PrunedKeys(_joined(keys, WORKNODE_BYTES)),
        {
            entry: {NodeKey(author): unsigned(seq, "manifest seq") for author, seq in _by_id(seqs)}
            for entry, seqs in _by_id(seen)
        },
        _notes(notes),
    )


def _decode(data: bytes, size_max: int) -> Value:
    try:
        return decode(data, size_max=size_max)
    except CodecError as error:
        raise FormError(f"cannot decode the record of a pruning: {error}") from error


def _rows(value: Value, fields: int) -> list[tuple[Value, ...]]:
    rows = array(value, "manifest rows", most=MANIFEST_BYTES_MAX)
    return [record(row, fields, "manifest row") for row in rows]


def _by_id(value: Value) -> list[tuple[bytes, Value]]:
    pairs = [(fixed(key, ID_BYTES, "manifest id"), it) for key, it in _rows(value, 2)]
    ascending((key for key, _ in pairs), "manifest ids")
    return pairs


def _tips(value: Value) -> dict[LaneKey, Tip]:
    rows = []
    for author, lane, seq, tip in _rows(value, 4):
        key = NodeKey(fixed(author, PUBLIC_BYTES, "manifest author"))
        last = unsigned(seq, "manifest seq", least=1), fixed(tip, ID_BYTES, "manifest tip")
        rows.append(((key, unsigned(lane, "manifest lane", most=LANE_DATA)), last))
    ascending((key for key, _ in rows), "manifest lanes")
    return dict(rows)


def _joined(value: Value, size: int) -> bytes:
    data = binary(value, "manifest ids", most=MANIFEST_BYTES_MAX)
    if len(data) % size:
        raise FormError(f"malformed manifest: {len(data)} bytes are no list of {size}-byte ids")
    return data


def _notes(value: Value) -> dict[str, bytes]:
    rows = _rows(value, 2)
    names = [text(name, "manifest note", most=NAME_BYTES_MAX) for name, _ in rows]
    ascending(names, "manifest notes")
    notes = (binary(note, "manifest note", most=MANIFEST_BYTES_MAX) for _, note in rows)
    return dict(zip(names, notes, strict=True))


@frozen
class Pruning:
    """An order with its manifest."""

    order: Order
    manifest: Manifest

    @classmethod
    def of(cls, order: Order, manifest: bytes) -> Pruning:
        """Raise FormError unless *manifest* is well formed, and the one that was signed."""
        if digest(DOMAIN_MANIFEST, manifest) != order.digest:
            raise FormError(f"the manifest of pruning {order.generation} is not the signed one")
        return cls(order, decode_manifest(manifest))

    def encode(self) -> bytes:
        """Return the stored form: the order's length in one byte, the order, and the manifest."""
        order = encode(self.order.value())
        return bytes((len(order),)) + order + self.manifest.encode()


def decode_pruning(data: bytes) -> Pruning:
    """Decode the stored form of a pruning, without verifying its signature. Raises FormError."""
    end = 1 + int.from_bytes(data[:1])
    return Pruning.of(read_order(_decode(data[1:end], _ORDER_BYTES_MAX)), data[end:])
