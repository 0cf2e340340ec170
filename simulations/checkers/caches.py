"""Compares what a replica has cached with fresh values. The checker `tree` calls this."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mesh.worknode.store import Store


def stale_inheritance(store: Store) -> Iterator[str]:
    """Describe each line, and each value derived from one, that a change should have dropped."""
    tree = store.tree
    cache = store.inheritance
    for parent, line in list(cache.lines.items()):
        if [*line[1:], None] != [tree.parent(item) for item in line]:
            yield f"the cached ancestors of item {parent.hex()[:8]} are stale"
    for parent, known in list(cache.derived.items()):
        for derive, value in list(known.items()):
            if derive(store, parent) != value:
                yield f"the cached {derive.__name__} of item {parent.hex()[:8]} is stale"
