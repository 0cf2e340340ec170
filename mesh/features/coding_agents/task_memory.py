"""The recorded decisions and fixes that apply to a task."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.features.memory.handlers import FOLDER, RememberedView, known_fixes, remembered_view
from mesh.features.memory.index import memory_index
from mesh.operations.context import Context
from mesh.worknode.folders import folder_named
from mesh.worknode.gates import lineage
from mesh.worknode.reading import read_fields
from mesh.worknode.store import STATUS
from mesh.worknode.text import node_of

#: Guesses: what a prompt can carry, and the newest decisions from which they are chosen.
DECISIONS_MAX: Final = 10
FIXES_MAX: Final = 5
_CANDIDATES_MAX: Final = 200
#: What workers, gates and landers put before a command's output. It would dilute the error's words.
_LABEL: Final = re.compile(
    r"^.{0,200}?(?:exit code \d+|exited with [\w ]{1,50}|failed \(\d+\)|timed out):\s"
)


async def decisions_for(context: Context, task: WorknodeId) -> list[RememberedView]:
    """
    Return the accepted decisions of a task's ancestors and of the whole mesh.

    Those made nearest to the task come first, and among them the newest.
    """
    memory, replica = await memory_index(context.node), context.node.replica
    store = replica.store
    path = [*lineage(store, task), folder_named(store, FOLDER)]

    def applies(decision: WorknodeId) -> bool:
        return (
            store.parent(decision) in path
            and read_fields(replica, decision).register(*STATUS) == "accepted"
            and context.can_see(decision)
        )

    def distance(decision: WorknodeId) -> int:
        related = map(node_of, read_fields(replica, decision).members(NS_PLAIN, "related", SET))
        places = {at for item in (decision, *filter(None, related)) for at in lineage(store, item)}
        return next(index for index, item in enumerate(path) if item in places)

    nearest = sorted(memory.latest(["decision"], _CANDIDATES_MAX, applies), key=distance)
    return [remembered_view(context, decision) for decision in nearest[:DECISIONS_MAX]]


async def fixes_for(context: Context, failures: Iterable[str]) -> list[RememberedView]:
    """Return the recorded fixes for errors like *failures*, in that order."""
    fixes: dict[str, RememberedView] = {}
    for error in dict.fromkeys(_LABEL.sub("", text).strip() or text for text in failures):
        fixes |= {fix["id"]: fix for fix in await known_fixes(context, error)}
    return list(fixes.values())[:FIXES_MAX]
