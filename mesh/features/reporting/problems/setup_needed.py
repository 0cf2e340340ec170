"""What is amiss in each machine's set-up. Each node copies its notices to its profile."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesh.core.waits import new_wait
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.reporting.waiting.waits import Found
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.storage import setup_notices
from mesh.worknode.system.node_profile import has_left

SETUP_NEEDED: Final = "setup_needed"
SERVICE_FAILING: Final = "service_failing"
CHANNEL_FAILING: Final = "channel_failing"
#: The folder of each code's notices. Its field in a profile is `_CODE`.
_FOLDERS: Final = {
    SETUP_NEEDED: setup_notices.FOLDER,
    SERVICE_FAILING: setup_notices.SERVICES,
    CHANNEL_FAILING: setup_notices.CHANNELS,
}
#: Notices of one machine and code, and the characters of a text, so that they fit in one field.
NOTICES_MAX: Final = 8
_CHARACTERS_MAX: Final = 400


def _own(node: Node, code: str) -> list[list[str]] | None:
    notices = setup_notices.current(node.home.path, node.now().wall_ms, _FOLDERS[code])
    return [[text[:_CHARACTERS_MAX] for text in notice] for notice in notices[:NOTICES_MAX]] or None


async def publish(node: Node) -> None:
    """Tell the other nodes of this machine's notices, if they have changed."""
    for code in _FOLDERS:
        if (own := _own(node, code)) != profile_field(node.replica, node.node_key, f"_{code}"):
            await node.submit(profile_writes(node.replica, f"_{code}", own, node_name=node.name))


def setup_needed(context: Context, code: str) -> Iterator[Found]:
    """Yield the notices with *code* of this machine and the others that respond."""
    node = context.node
    replica = context.node.replica
    if not context.can_see(replica.store.root):
        return
    for author in publishers(node, f"_{code}"):
        is_own = author == node.node_key
        rows = _own(node, code) if is_own else profile_field(replica, author, f"_{code}")
        if not isinstance(rows, list) or (
            not is_own and (is_unresponsive(context, author) or has_left(replica.store, author))
        ):
            continue
        machine = context.labels()(author) or author.hex()[:8]
        for row in rows[:NOTICES_MAX]:
            match row:
                case [str(message), str(hint)]:
                    wait = new_wait(code, f"on {machine}, {message}", hint)
                    yield Found({**wait, "by": machine}, f"{author.hex()} {hint}")
