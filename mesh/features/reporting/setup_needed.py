"""The machines that have yet to run `mesh setup`. Each node copies its notices to its profile."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.reporting.waits import Found, new_wait
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.storage import setup_notices
from mesh.worknode.node_profile import has_left

_FIELD: Final = "_setup_needed"
#: Clones of one machine, and the characters of a text, so that they fit in one field.
CLONES_MAX: Final = 8
_CHARACTERS_MAX: Final = 400


def _own(node: Node) -> list[list[str]] | None:
    notices = setup_notices.current(node.home.path, node.now().wall_ms)[:CLONES_MAX]
    return [[text[:_CHARACTERS_MAX] for text in notice] for notice in notices] or None


async def publish(node: Node) -> None:
    """Tell the other nodes of this machine's notices, if they have changed."""
    if (own := _own(node)) != profile_field(node.replica, node.node_key, _FIELD):
        await node.submit(profile_writes(node.replica, _FIELD, own, node_name=node.name))


def setup_needed(context: Context) -> Iterator[Found]:
    """Yield the notices of this machine, and of the others that are responsive."""
    node, replica = context.node, context.node.replica
    if not context.can_see(replica.store.root):
        return
    for author in sorted({node.node_key, *replica.entry_store.ledger.members()}):
        is_own = author == node.node_key
        rows = _own(node) if is_own else profile_field(replica, author, _FIELD)
        if not isinstance(rows, list) or (
            not is_own and (is_unresponsive(context, author) or has_left(replica.store, author))
        ):
            continue
        machine = context.labels()(author) or author.hex()[:8]
        for row in rows[:CLONES_MAX]:
            match row:
                case [str(message), str(hint)]:
                    wait = new_wait("setup_needed", f"on {machine}, {message}", hint)
                    yield Found({**wait, "by": machine}, f"{author.hex()} {hint}")
