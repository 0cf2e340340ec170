"""
Source digests: hashes of the values that the last import read, stored with each item.

A field is written when the source has changed, not when the mesh has, so local edits survive the
next import. Each member of a set has its own digest: a member that the source dropped is removed,
and one that was added here stays.

The digests are stored in a multi-value register. Concurrent imports leave one value each, from
which the next import learns what only an older export contained.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from attrs import evolve

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_INSTANT, TAG_LIST, TAG_PAIRS, Value
from crdt.cells import MULTI
from crdt.classes import frozen
from crdt.codec import encode
from mesh.worknode.lookup.reading import Readable, members, register

#: Hidden fields: the digests, and the source id of the parent that the last import applied.
DIGESTS_FIELD: Final = "_import"
PARENT_FIELD: Final = "_import_parent"
_DIGEST_BYTES: Final = 8


def digest(value: Value) -> bytes:
    """Return a short hash of a field value, to detect changes. It is not a security measure."""
    return hashlib.blake2b(encode(value), digest_size=_DIGEST_BYTES).digest()


@frozen
class SourceDigests:
    """Hashes of an issue's fields as last imported, to detect what its source changes later."""

    updated_ms: int | None
    registers: Mapping[str, bytes]
    sets: Mapping[str, frozenset[bytes]]
    #: The source id of the parent, or empty.
    parent: str = ""

    @classmethod
    def of(
        cls,
        updated_ns: int | None,
        registers: Mapping[str, Value],
        sets: Mapping[str, Iterable[Value]],
        parent: str = "",
    ) -> SourceDigests:
        """Hash an issue's single-valued fields (*registers*) and each member of its *sets*."""
        return cls(
            None if updated_ns is None else updated_ns // 1_000_000,
            {name: digest(value) for name, value in registers.items()},
            {name: keys for name, rows in sets.items() if (keys := frozenset(map(digest, rows)))},
            parent,
        )

    @classmethod
    def joined(cls, versions: Sequence[SourceDigests]) -> SourceDigests:
        """
        Merge the records of an issue's field hashes that concurrent imports each stored.

        The first record wins, except for multi-valued fields such as labels, which keep the hashed
        values of all records. The next import can then remove any value that its file no longer
        has.
        """
        sets: dict[str, frozenset[bytes]] = {}
        for version in versions:
            for name, digests in version.sets.items():
                sets[name] = sets.get(name, frozenset()) | digests
        return evolve(versions[0], sets=sets)

    def to_value(self) -> Value:
        """Encode these field hashes as the value that is stored on the imported item."""
        at: Value = None if self.updated_ms is None else (TAG_INSTANT, self.updated_ms)
        sets: dict[str, Value] = {
            name: (TAG_LIST, *sorted(digests)) for name, digests in self.sets.items()
        }
        registers: Value = (TAG_PAIRS, *sorted(self.registers.items()))
        members: Value = (TAG_PAIRS, *sorted(sets.items()))
        parent: tuple[Value, ...] = (("parent", self.parent),) if self.parent else ()
        return (TAG_PAIRS, ("at", at), *parent, ("registers", registers), ("sets", members))

    @classmethod
    def from_value(cls, value: Value) -> SourceDigests | None:
        """Decode an item's stored import hashes; None if malformed, as any peer may write them."""
        pairs = _pairs(value)
        if not pairs:
            return None
        at = pairs.get("at")
        parent = pairs.get("parent")
        updated = at[1] if isinstance(at, tuple) and at[0] == TAG_INSTANT else None
        registers = {
            name: member
            for name, member in _pairs(pairs.get("registers")).items()
            if isinstance(member, bytes)
        }
        sets = {
            name: frozenset(member for member in digests[1:] if isinstance(member, bytes))
            for name, digests in _pairs(pairs.get("sets")).items()
            if isinstance(digests, tuple) and digests[0] == TAG_LIST
        }
        return cls(
            updated if isinstance(updated, int) else None,
            registers,
            sets,
            parent if isinstance(parent, str) else "",
        )


def stored_digests(replica: Readable, worknode_id: WorknodeId) -> list[SourceDigests]:
    """
    Return the field hashes that imports stored on an item, the newest export first.

    There are several only if the item was imported concurrently.
    """
    versions = [
        version
        for value in members(replica, worknode_id, NS_PLAIN, DIGESTS_FIELD, MULTI)
        if (version := SourceDigests.from_value(value)) is not None
    ]
    # The first release used a register, and kept the parent separately.
    old = SourceDigests.from_value(register(replica, worknode_id, NS_PLAIN, DIGESTS_FIELD))
    if old is not None:
        parent = register(replica, worknode_id, NS_PLAIN, PARENT_FIELD)
        versions.append(evolve(old, parent=parent if isinstance(parent, str) else ""))
    if len(versions) > 1:
        versions.sort(
            key=lambda version: (version.updated_ms or 0, digest(version.to_value())), reverse=True
        )
    return versions


def _pairs(value: Value) -> dict[str, Value]:
    """Convert a stored list of name-value pairs to a dictionary; empty for any other value."""
    if not isinstance(value, tuple) or not value or value[0] != TAG_PAIRS:
        return {}
    pairs: dict[str, Value] = {}
    for pair in value[1:]:
        assert isinstance(pair, tuple) and isinstance(pair[0], str), "the grammar checked pairs"
        pairs[pair[0]] = pair[1]
    return pairs
