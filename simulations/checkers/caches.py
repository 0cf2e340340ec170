"""Compares what a replica has cached with fresh values. The checkers call this."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from attrs import evolve

from mesh.worknode.backlog.task import general_row, row_of
from mesh.worknode.state.routine import routine_kind

if TYPE_CHECKING:
    from mesh.replica.replica import Replica
    from mesh.worknode.state.store import Store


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


def stale_grants(replica: Replica) -> Iterator[str]:
    """Describe each session whose cached grants differ from fresh ones."""
    grants = replica.writer.session_grants
    for session in list(grants.by_session):
        if list(grants.cached(session)) != list(grants.unrevoked(session)):
            yield f"the cached grants of the session {session.hex()[:8] or 'of the node'} are stale"


def wrongly_routine(store: Store) -> Iterator[str]:
    """Describe each item in memory that counts as routine, although a general rule applies."""
    for node, record in list(store.worknodes.hot().items()):
        if routine_kind(record) != routine_kind(evolve(record, routine=None)):
            yield f"item {node.hex()[:8]} has changed since it was judged routine or notable"
        elif routine_kind(record) and row_of(store, node) != general_row(store, node):
            yield f"the row of the routine item {node.hex()[:8]} differs from the general one"
