"""
The file index: finds file records by the hash of their content.

It holds only the files whose records are in memory. Evicted ones are found through the index of
evicted records (`mesh.worknode.state.finished_tasks`), and read from disk.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import islice

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.outputs.files import FileRecord, digest_of, file_record
from mesh.worknode.state.finished_tasks import CONTENT
from mesh.worknode.state.store import Store


@define
class FileIndex:
    """An incremental index of all attached files. Any read may raise DamagedRecord."""

    store: Store
    #: The records that have changed. The reader empties the set.
    changed: set[WorknodeId] = field(factory=set, repr=False)
    _digests: dict[WorknodeId, bytes] = field(factory=dict, repr=False)
    _by_digest: dict[bytes, set[WorknodeId]] = field(factory=dict, repr=False)
    _stale: set[WorknodeId] = field(init=False, repr=False)
    _evicted: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._stale = self.store.follow()
        self._evicted = self.store.follow_evictions()
        self._stale.update(self.store.worknodes.resident())

    def refresh(self, most: int = sys.maxsize) -> bool:
        """Update the index for up to *most* changed items; return whether none remain."""
        finished = self.store.worknodes.finished
        for node in self._evicted:
            if node in self._digests and node in finished:
                self._drop(node)
        self._evicted.clear()
        for _ in range(min(most, len(self._stale))):
            node = self._stale.pop()
            if node in self._digests:
                self._drop(node)
            if (digest := digest_of(self.store, node)) is not None:
                self.changed.add(node)
                if node not in finished:
                    self._digests[node] = digest
                    self._by_digest.setdefault(digest, set()).add(node)
        if not self._stale:
            self._stale.clear()  # An emptied set keeps its memory until it is cleared.
        return not self._stale

    def _drop(self, node: WorknodeId) -> None:
        digest = self._digests.pop(node)
        self._by_digest[digest].discard(node)
        if not self._by_digest[digest]:
            del self._by_digest[digest]

    def with_digest(self, digest: bytes) -> Iterator[FileRecord]:
        """
        Yield the attached files whose content has this hash, roughly the newest first.

        Stop early where possible: every task may have a log with the same content.
        """
        # A record that has just come back from disk is in neither index until it is read.
        self.refresh()
        resident = set(self._by_digest.get(digest, ()))
        yield from filter(None, (file_record(self.store, node) for node in resident))
        for node in reversed(self.store.worknodes.finished.linking_to(digest, CONTENT)):
            record = None if node in resident else file_record(self.store, node)
            if record is not None and record.digest == digest:
                yield record

    def candidates(self, evicted_max: int | None = None) -> Iterator[WorknodeId]:
        """
        Yield the id of every file, the newest first, among those of other evicted items.

        The store may change between two steps. A file that changes meanwhile may be left out, but
        is then added to `changed`. Cost: O(evicted items), read from disk; *evicted_max* limits it.
        """
        self.refresh()
        evicted = self.store.worknodes.finished.newest_first()
        yield from list(self._digests)
        yield from islice(evicted, evicted_max)
