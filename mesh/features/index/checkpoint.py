"""
The checkpoint: the position in the log up to which every change is indexed or queued.

After a start, the log entries after it identify the items to index again. If the log before it is
not the same, as after a restore, or if an entry's validity has changed since, the index is rebuilt.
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
from mesh.replica.state.snapshot import FOLD_VERSION_TASKS_ONLY
from mesh.worknode.kinds import KIND_PREFIX
from mesh.worknode.redaction import redactions

#: Entries whose ids identify the log. Two logs that differ are very unlikely to end alike.
_COMPARED_ENTRIES: Final = 64


class Checkpoint(NamedTuple):
    """The log position and replica state that the search index reflects, for resuming later."""

    basis: bytes
    last: int
    log_digest: bytes
    #: Whether the state came from a peer, and was not verified yet.
    is_unverified: bool
    #: Log entries that may still take effect: they are dated in the future, or refer to an item
    #: whose creation has not arrived.
    waiting: tuple[int, ...]
    #: Items that were indexed with buffered writes, which can be dropped without a log entry.
    overlaid: tuple[WorknodeId, ...]
    #: The timestamp of each custom kind's definition.
    kinds: tuple[tuple[str, int], ...]

    @classmethod
    def of(cls, replica: Replica, overlaid: Iterable[WorknodeId]) -> Checkpoint:
        """Return an index checkpoint for *replica*'s current state. Cost: 1 ns per log entry."""
        entry_store = replica.entry_store
        last = replica.table.last
        waiting = {n for operations in entry_store.fold.waiting.values() for n, _ in operations}
        return cls(
            global_digest(replica),
            last,
            _log_digest(replica, last),
            bool(entry_store.unverified_n),
            tuple(waiting | entry_store.table.parked),
            tuple(overlaid),
            kinds_of(replica),
        )

    @classmethod
    def decode(cls, data: bytes) -> Checkpoint:
        """Decode a stored index checkpoint. Raises CodecError or TypeError if it is damaged."""
        value: Any = decode_trusted(data)
        return cls(*value)

    def encode(self) -> bytes:
        value: Any = tuple(self)
        return encode_trusted(value)

    def can_resume(self, replica: Replica) -> bool:
        """
        Whether the search index can resume from this checkpoint rather than be rebuilt.

        It can if *replica* has only appended to its log since, and no earlier entry has changed its
        validity or been redacted.
        """
        # State from a peer that fails verification is replaced by a replay of the log.
        is_replaced = self.is_unverified and not replica.entry_store.saved_n
        return (
            not is_replaced
            and self.basis == global_digest(replica)
            and self.last <= replica.table.last
            and self.log_digest == _log_digest(replica, self.last)
        )

    def changed(self, replica: Replica, last: int) -> Iterator[Iterable[WorknodeId]]:
        """
        Yield the ids of items to reindex: those changed since this checkpoint.

        The ids come in groups, one for each log entry up to number *last*.
        """
        yield self.overlaid
        for numbers in (self.waiting, range(self.last + 1, last + 1)):
            for n in numbers:
                yield touched_by(replica.entry_store.data_at(n))


def global_digest(replica: Replica) -> bytes:
    """
    Hash the state that affects every index row, so that a change triggers a rebuild.

    It covers the versions of the replay and validation rules, whether the log is still being
    downloaded, and the redacted secrets.
    """
    # Until the log is complete, concurrent edits are not merged and approvals are undecided.
    # The snapshot formats since this one have changed no item, so an upgrade keeps the index.
    versions = bytes((FOLD_VERSION_TASKS_ONLY, RULES_VERSION, replica.entry_store.is_behind))
    return blake2b(b"".join((versions, *sorted(redactions(replica)))), digest_size=16).digest()


def kinds_of(replica: Replica) -> tuple[tuple[str, int], ...]:
    """Return the name and definition timestamp of each custom kind in the mesh."""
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
