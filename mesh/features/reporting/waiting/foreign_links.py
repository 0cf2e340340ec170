"""
`blocks` links whose authors may not write what they block.

Such a link is stored on the blocking item, so a member that is limited to one project can hold up
another project. The link still blocks, but people are told who has made it.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import WRITE
from crdt.cells import SET, DotCell, dot_entry
from mesh.core.waits import Wait, new_wait
from mesh.features.access.rights import has_permission
from mesh.features.agents.principals import display_name
from mesh.operations.context import Context
from mesh.worknode.lookup.names import ancestors_of, short_id
from mesh.worknode.syntax.text import node_of


def with_foreign_link(
    context: Context, task: WorknodeId, blockers: Iterable[WorknodeId], wait: Wait
) -> Wait:
    """Return *wait*, with the author of the first such link among *blockers* and the remedy."""
    replica = context.node.replica
    for blocker in blockers:
        row = context.node.tasks.row(blocker)
        if not (row and row.blocks):
            continue
        cell = replica.store.cell(blocker, (NS_PLAIN, "blocks", SET))
        if not isinstance(cell, DotCell):
            continue
        for dot, (_, value) in cell.dots.items():
            target = node_of(value)
            if target is None or target not in (task, *ancestors_of(replica.store, task)):
                continue
            if not _may_write(context, dot_entry(dot), target):
                pair = f"{short_id(replica, target)} {short_id(replica, blocker)}"
                message = (
                    f"{wait['message']}; {display_name(context, replica.author_of(dot))} has added "
                    f"that link, but may not write to {short_id(replica, target)}"
                )
                hint = f"to remove the link: mesh dep remove {pair}"
                return new_wait(wait["code"], message, hint, needs_person=False)
    return wait


def _may_write(context: Context, entry: int, item: WorknodeId) -> bool:
    """Whether an entry's author may write *item* now, or could with the grant that it used then."""
    replica = context.node.replica
    author = replica.table.authors[entry]
    used = replica.entry_store.ledger.authority(replica.table.leaves[entry], author)
    origins = replica.store.authorization_origins()
    if used and used.perms & WRITE and origins.missing_ancestor(item, frozenset(used.scopes))[0]:
        return True
    return has_permission(replica, author, item, WRITE, at_ms=context.node.now().wall_ms)
