"""Orphan detection: items added to a folder after it was archived."""

from __future__ import annotations

from capability.ids import TRASH
from crdt.tree import Move
from mesh.worknode.orphans import OrphanIndex
from mesh.worknode.record import Creation
from mesh.worknode.store import Origin, Store

ROOT, FOLDER, OLD, NEW, BELOW = (bytes((n,)) * 16 for n in range(1, 6))
ANNA, BO = b"a" * 32, b"b" * 32


class Mesh:
    """A store that receives entries numbered in arrival order, with arbitrary timestamps."""

    def __init__(self, author: bytes) -> None:
        self.store = Store(ROOT, order=lambda n: (b"", n, b""), dot_id=lambda at: at.to_bytes(8))
        self.orphans = OrphanIndex(self.store, author)
        self._entries = 0

    def create(self, node: bytes, parent: bytes, *, hlc: int) -> None:
        self._entries += 1
        self.store.add_origin(node, Origin(parent, 0, b""))
        self.store.create(node, self._entries << 16, Creation("task", 1, 0, b"", hlc))

    def move(self, node: bytes, to: bytes, *, hlc: int, by: bytes = ANNA) -> None:
        self._entries += 1
        entry = self._entries
        self.store.move([(Move((hlc, by, entry, b"", 0), node, to, b""), hlc, entry << 16)])


def test_later_item_is_orphaned_in_any_delivery_order() -> None:
    for is_archived_first in (True, False):
        mesh = Mesh(BO)
        mesh.create(FOLDER, ROOT, hlc=1)
        mesh.create(OLD, FOLDER, hlc=2)
        if is_archived_first:
            mesh.move(FOLDER, TRASH, hlc=3)
            assert mesh.orphans.find() == []
        mesh.create(NEW, FOLDER, hlc=4)
        # Only the topmost orphan is listed, and represents its subtree.
        mesh.create(BELOW, NEW, hlc=5)
        if not is_archived_first:
            assert mesh.orphans.find() == []
            mesh.move(FOLDER, TRASH, hlc=3)
        assert mesh.orphans.find() == [NEW]
        assert OrphanIndex(mesh.store, BO).find() == [NEW]


def test_archiver_is_notified_of_unseen_items() -> None:
    mesh = Mesh(ANNA)
    mesh.create(FOLDER, ROOT, hlc=1)
    mesh.move(FOLDER, TRASH, hlc=9)
    mesh.create(NEW, FOLDER, hlc=4)
    assert mesh.orphans.find() == [NEW]


def test_moved_item_is_no_longer_orphaned() -> None:
    for to in (ROOT, TRASH):
        mesh = Mesh(BO)
        mesh.create(FOLDER, ROOT, hlc=1)
        mesh.move(FOLDER, TRASH, hlc=3)
        mesh.create(NEW, ROOT, hlc=2)
        mesh.move(NEW, FOLDER, hlc=4, by=BO)
        assert mesh.orphans.find() == [NEW]
        mesh.move(NEW, to, hlc=5)
        assert mesh.orphans.find() == []
