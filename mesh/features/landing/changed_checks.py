"""
Landings that fail the old check, and to which no person has responded.

A lander holds such a delivery, but may find one on its target. The check of every later landing
there may prove nothing, so this does not expire. A set in the landing folder lists the candidates,
so that no read searches the history. Receipts decide.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from crdt.cells import SET
from mesh.core.errors import Denied
from mesh.core.writes import AddToSet, RemoveFromSet, Write
from mesh.features.landing.role import FOLDER
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import log, members
from mesh.worknode.syntax.bookkeeping import RESPONSES
from mesh.worknode.syntax.text import to_json
from mesh.worknode.system.folders import folder_named, folder_writes
lazy from mesh.features.landing.receipts import Receipt, receipt_of, receipts_of
lazy from mesh.features.landing.records import landing_of
lazy from mesh.features.landing.revert_records import original_of

#: The code of the flag and the incident.
CODE: Final = "old_check_failed"
_CANDIDATES: Final = "_changed_checks"


async def note_receipt(context: Context, task: WorknodeId, *, has_failed: bool) -> None:
    """List a task whose old check *has_failed*, and drop the landings that are settled."""
    replica = context.node.replica
    folder = folder_named(replica.store, FOLDER)
    writes: list[Write] = [
        RemoveFromSet(folder, NS_PLAIN, _CANDIDATES, other)
        for other in _candidates(replica)
        if landing_of(replica, other) and not _is_unanswered(replica, other)
    ]
    if has_failed:
        writes += folder_writes(replica.store, FOLDER)
        writes.append(AddToSet(folder, NS_PLAIN, _CANDIDATES, task))
    if writes:
        # A lander that is confined to a project cannot write the folder. Its receipt still counts.
        with suppress(Denied):
            await context.submit(writes)


def needs_person(replica: Replica, task: WorknodeId, receipt: Receipt | None) -> bool:
    """Whether the old check fails a change that no person has approved or asked for as a revert."""
    old = receipt["old_check"] if receipt else None
    if old is None or old["outcome"] != "failed":
        return False
    return not old["reason"] and original_of(replica, task) is None


def unanswered(replica: Replica) -> list[WorknodeId]:
    return [task for task in _candidates(replica) if _is_unanswered(replica, task)]


def _candidates(replica: Replica) -> list[WorknodeId]:
    store = replica.store
    folder = folder_named(store, FOLDER)
    listed = members(replica, folder, NS_PLAIN, _CANDIDATES, SET) if store.exists(folder) else ()
    return list(filter(store.exists, (WorknodeId(it) for it in listed if isinstance(it, bytes))))


def _is_unanswered(replica: Replica, task: WorknodeId) -> bool:
    landing = landing_of(replica, task)
    completion = history_of(replica.store, task).completion
    if not (landing and landing["merged"] and completion) or is_archived(replica.store, task):
        return False
    receipt = receipt_of(replica, task) or next(reversed(receipts_of(replica, task)), None)
    responses = (to_json(names) for _, _, names in log(replica, task, NS_COMMENT, RESPONSES))
    return needs_person(replica, task, receipt) and not any(
        isinstance(names, list) and CODE in names and f"{completion.hlc:x}" in names
        for names in responses
    )
