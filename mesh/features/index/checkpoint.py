"""
The checkpoint: the position in the log up to which every change is indexed or queued.

After a start, the entries behind it name the Worknodes to index again. If the log before it is not
the same, as after a restore, or if an entry's validity has changed since, the index is rebuilt.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Any, Final, NamedTuple
from zlib import crc32

from capability.ids import WorknodeId
from capability.ops import NS_CONFIG
from crdt.cells import RegisterCell
from crdt.codec import decode_trusted, encode_trusted
from mesh.replica.replica import RULES_VERSION, Replica
from mesh.replica.state.fold import touched_by
from mesh.replica.state.snapshot import FOLD_VERSION
from mesh.worknode.kinds import KIND_PREFIX
from mesh.worknode.redaction import redactions

#: Entries whose ids identify the log. Two logs that differ are very unlikely to end alike.
_COMPARED_ENTRIES: Final = 64


class Checkpoint(NamedTuple):
    """What the index was derived from."""

    basis: bytes
    last: int
    log_digest: bytes
    #: Whether the state came from a peer, and was not verified yet.
    is_unverified: bool
    #: Entries that may still take effect: they are parked, or wait for an origin.
    waiting: tuple[int, ...]
    #: Worknodes that were indexed with pending writes, which can be dropped without an entry.
    overlaid: tuple[WorknodeId, ...]
    #: The timestamp of each kind definition.
    kinds: tuple[tuple[str, int], ...]

    @classmethod
    def of(cls, replica: Replica, overlaid: Iterable[WorknodeId]) -> Checkpoint:
        """Describe the current state of *replica*. Cost: about a nanosecond per entry."""
        entry_store, last = replica.entry_store, replica.table.last
        waiting = {n for operations in entry_store.fold.waiting.values() for n, _ in operations}
        return cls(
            basis_of(replica),
            last,
            _log_digest(replica, last),
            bool(entry_store.unverified_n),
            tuple(waiting | entry_store.table.parked),
            tuple(overlaid),
            kinds_of(replica),
        )

    @classmethod
    def decode(cls, data: bytes) -> Checkpoint:
        """Decode a checkpoint. Raises CodecError or TypeError if it is damaged."""
        value: Any = decode_trusted(data)
        return cls(*value)

    def encode(self) -> bytes:
        value: Any = tuple(self)
        return encode_trusted(value)

    def fits(self, replica: Replica) -> bool:
        """Return whether the state of *replica* continues the one at this checkpoint."""
        # State from a peer that fails verification is replaced by a replay of the log.
        is_replaced = self.is_unverified and not replica.entry_store.saved_n
        return (
            not is_replaced
            and self.basis == basis_of(replica)
            and self.last <= replica.table.last
            and self.log_digest == _log_digest(replica, self.last)
        )

    def changed(self, replica: Replica, last: int) -> Iterator[Iterable[WorknodeId]]:
        """Yield the Worknodes that may have changed up to entry *last*, one entry at a time."""
        yield self.overlaid
        for numbers in (self.waiting, range(self.last + 1, last + 1)):
            for n in numbers:
                yield touched_by(replica.entry_store.data_at(n))


def basis_of(replica: Replica) -> bytes:
    """Return a digest of what all rows depend on. The index is rebuilt when it changes."""
    # Until the log is complete, concurrent edits are not merged and gates are undecided.
    versions = bytes((FOLD_VERSION, RULES_VERSION, replica.entry_store.is_behind))
    return blake2b(b"".join((versions, *sorted(redactions(replica)))), digest_size=16).digest()


def kinds_of(replica: Replica) -> tuple[tuple[str, int], ...]:
    """Return the kinds that the mesh defines, each with the timestamp of its definition."""
    record = replica.store.worknodes.get(replica.store.root)
    return tuple(
        (name.removeprefix(KIND_PREFIX), cell.hlc)
        for (ns, name, _), cell in (record.cells if record else {}).items()
        if ns == NS_CONFIG and name.startswith(KIND_PREFIX) and isinstance(cell, RegisterCell)
    )


def _log_digest(replica: Replica, last: int) -> bytes:
    table = replica.table
    digest = blake2b(digest_size=16)
    for n in range(max(1, last - _COMPARED_ENTRIES + 1), last + 1):
        digest.update(table.ids[n])
    validity = [crc32(column[: last + 1]) for column in (table.verdicts, table.required)]
    digest.update(repr((validity, sorted(n for n in table.adopted if n <= last))).encode())
    return digest.digest()
