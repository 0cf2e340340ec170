"""
The checkpoint: the position in the log up to which every change is indexed or queued.

After a start, the log entries after it identify the items to index again. If the log before it is
not the same, as after a restore, or if an entry's validity has changed since, the index is rebuilt.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from math import inf
from typing import Any, Final, NamedTuple
from zlib import crc32

from capability.ids import WorknodeId
from capability.ops import NS_CONFIG
from crdt.cells import RegisterCell
from crdt.codec import decode_trusted, encode_trusted
from mesh.replica.replica import RULES_VERSION, Replica
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.replica.state.snapshot import FOLD_VERSION_TASKS_ONLY
from mesh.worknode.items.kinds import KIND_PREFIX
from mesh.worknode.syntax.redaction import redactions

#: Entries whose ids identify the log. Two logs that differ are very unlikely to end alike.
_COMPARED_ENTRIES: Final = 64
#: The pointers to the secrets that are hidden, in order.
type Redactions = tuple[bytes, ...]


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
    kinds: tuple[tuple[str, int], ...] = ()
    #: The redactions that all of the file reflects; None if it has to be purged.
    redactions: Redactions | None = None
    #: `spent` has the runs of all history that changed after this time.
    covered_ms: float = inf

    @classmethod
    def of(cls, entry_store: EntryStore, overlaid: Iterable[WorknodeId]) -> Checkpoint:
        """Return the position of a log. The index adds the rest. Cost: 1 ns per log entry."""
        last = entry_store.table.last
        waiting = {n for operations in entry_store.fold.waiting.values() for n, _ in operations}
        return cls(
            global_digest(entry_store),
            last,
            _log_digest(entry_store, last),
            bool(entry_store.unverified_n),
            tuple(waiting | entry_store.table.parked),
            tuple(overlaid),
        )

    @classmethod
    def decode(cls, data: bytes) -> Checkpoint:
        """Decode a stored index checkpoint. Raises CodecError or TypeError if it is damaged."""
        value: Any = decode_trusted(data)
        *rest, covered_ms = value
        checkpoint = cls(*rest)
        return checkpoint if covered_ms is None else checkpoint._replace(covered_ms=int(covered_ms))

    def encode(self) -> bytes:
        value: Any = *self[:-1], None if self.covered_ms == inf else self.covered_ms
        return encode_trusted(value)

    def can_resume(self, replica: Replica) -> bool:
        """
        Whether the search index can resume from this checkpoint rather than be rebuilt.

        It can if *replica* has only appended to its log since, and no earlier entry has changed its
        validity.
        """
        # State from a peer that fails verification is replaced by a replay of the log.
        is_replaced = self.is_unverified and not replica.entry_store.saved_n
        return (
            not is_replaced
            and self.basis == global_digest(replica.entry_store)
            and self.last <= replica.table.last
            and self.log_digest == _log_digest(replica.entry_store, self.last)
        )

    def changed(self, replica: Replica, last: int) -> Iterator[Iterable[WorknodeId]]:
        """
        Yield the ids of items to reindex: those changed since this checkpoint.

        The ids come in groups, one for each log entry up to number *last*.
        """
        yield self.overlaid
        for numbers in (self.waiting, range(self.last + 1, last + 1)):
            for n in numbers:
                # A claim may open the index while its entry is still being written.
                if (group := replica.writer.group) is not None and group.facts.n == n:
                    yield {op.node for op in group.ops}
                else:
                    yield touched_by(replica.entry_store.data_at(n))


def global_digest(entry_store: EntryStore) -> bytes:
    """
    Hash the state that affects every index row, so that a change triggers a rebuild.

    It covers the versions of the replay and validation rules, and whether the log is still being
    downloaded.
    """
    # Until the log is complete, concurrent edits are not merged and approvals are undecided.
    # The snapshot formats since this one have changed no item, so an upgrade keeps the index.
    versions = bytes((FOLD_VERSION_TASKS_ONLY, RULES_VERSION, entry_store.is_behind))
    # A further key of an epoch reveals items in entries that were indexed before.
    further_keys = sum(len(keys) - 1 for keys in entry_store.keychain.held.values())
    return blake2b(versions + bytes(further_keys), digest_size=16).digest()


def redactions_of(replica: Replica) -> Redactions:
    return tuple(sorted(redactions(replica)))


def kinds_of(replica: Replica) -> tuple[tuple[str, int], ...]:
    """Return the name and definition timestamp of each custom kind in the mesh."""
    record = replica.store.worknodes.get(replica.store.root)
    return tuple(
        (name.removeprefix(KIND_PREFIX), cell.hlc)
        for (ns, name, _), cell in (record.cells if record else {}).items()
        if ns == NS_CONFIG and name.startswith(KIND_PREFIX) and isinstance(cell, RegisterCell)
    )


def _log_digest(entry_store: EntryStore, last: int) -> bytes:
    table = entry_store.table
    digest = blake2b(digest_size=16)
    for n in range(max(1, last - _COMPARED_ENTRIES + 1), last + 1):
        digest.update(table.ids[n])
    validity = [crc32(column[: last + 1]) for column in (table.verdicts, table.required)]
    digest.update(repr((validity, sorted(n for n in table.adopted if n <= last))).encode())
    return digest.digest()
