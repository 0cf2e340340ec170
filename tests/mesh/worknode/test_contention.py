"""Contention detection: concurrent writes to a tally."""

from __future__ import annotations

from capability.ops import NS_PLAIN
from crdt.cells import MULTI, dot
from mesh.worknode.state.store import Store
from mesh.worknode.system.contention import CHANGES_MAX, TALLY_PREFIX, Tally, tally_of, tally_write

ROOT, SHOP = b"r" * 16, b"s" * 16


def test_concurrent_writers_contend() -> None:
    store = Store(ROOT, order=lambda n: (b"", n, b""), dot_id=lambda at: at.to_bytes(8, "big"))
    cell = (NS_PLAIN, TALLY_PREFIX + "live", MULTI)

    def change(n: int, *seen: int) -> None:
        value = tally_write(store, SHOP, "live").value
        store.kill(SHOP, cell, n, dot(n, 0), [(dot(other, 0), b"") for other in seen])
        store.add(SHOP, cell, n, dot(n, 0), value)

    change(1)
    change(2, 1)
    assert tally_of(store, SHOP, "live") == Tally(2, 0)
    # Both have seen the second write, but not each other.
    value = tally_write(store, SHOP, "live").value
    store.kill(SHOP, cell, 3, dot(3, 0), [(dot(2, 0), b"")])
    for n in (3, 4):
        store.add(SHOP, cell, n, dot(n, 0), value)
    assert tally_of(store, SHOP, "live") == Tally(4, 1)
    change(5, 3, 4)
    assert tally_of(store, SHOP, "live") == Tally(5, 1)
    for n in range(6, 6 + CHANGES_MAX):
        change(n, n - 1)
    assert tally_of(store, SHOP, "live").concurrent == 0, "it is long ago"


def test_other_fields_record_no_contention() -> None:
    for value in (None, "x", (0, 1, 2), (0, 10**9, 1), (0, True, False), (1, 2)):
        assert Tally.from_value(value) in {Tally(), Tally(1, 0)}
