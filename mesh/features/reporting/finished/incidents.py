"""
Incidents: ended work that a person should look at.

No state ends one. It counts as handled after a few days, or once a person who has seen it comments
on the task or archives it, which `responses` records. A changed check affects all later work, a
call with an unknown outcome may have moved money, and a revocation may concern old work. So these
three do not expire.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from heapq import nlargest
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from crdt.classes import define, field
from mesh.features.index.items import State
from mesh.features.index.service import Index, index_for, index_of
from mesh.features.index.subtrees import key_ranges
from mesh.features.landing import changed_checks
from mesh.features.reporting.finished.incident_kinds import INCIDENTS, spare_uneventful_tasks
from mesh.features.reporting.waiting.unknown_calls import CODE as UNKNOWN_OUTCOME
from mesh.features.reporting.waiting.unknown_calls import unknown_calls, with_due_calls
from mesh.features.tasks.goals.rival_plans import built_twice
from mesh.features.tasks.outcomes.lost_results import doubted_tasks
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.operations.token_scope import is_within
from mesh.replica.replica import Replica
from mesh.worknode.decisions import withdrawals
from mesh.worknode.decisions.stops import LANDING, Cancelled, CancelledGoal
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import log
from mesh.worknode.resumption.task_messages import has_messages, task_messages
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.routine import TASK, Grade
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.bookkeeping import RESPONSES
from mesh.worknode.syntax.text import to_json
lazy from mesh.features.reporting.finished.outcomes import Flag, outcome_of

_REVOKED_INPUT: Final = "revoked_input"
#: From a Friday evening to the Monday evening after it.
INCIDENT_MS: Final = 3 * 86_400_000
#: While nothing changes, incidents expire in such steps, so an idle node seldom looks at them.
_EXPIRY_STEP_MS: Final = 60_000
#: The latest completed tasks that are looked at, and as many outside batches.
LOOKED_AT_MAX: Final = 2_000
_RECENT: Final = f"""
    SELECT id, coalesce(scope, parent), ended_ms, batch IS NOT NULL FROM unheld
    WHERE state > {State.OTHER} AND ended_ms >= ? AND state = {State.DONE}
    ORDER BY ended_ms DESC LIMIT ?
"""  # noqa: S608 - constants only
_OUTSIDE_BATCHES: Final = f"""
    SELECT ended_ms, id, coalesce(scope, parent) FROM unheld
    WHERE key BETWEEN ? AND ? AND +state = {State.DONE} AND batch IS NULL
        AND +ended_ms BETWEEN ? AND ?
    ORDER BY +ended_ms DESC LIMIT ?
"""  # noqa: S608 - constants only


@define(eq=False)
class _Known:
    """The flags of recent tasks, by task, its messages, and what other items add to them."""

    flags: dict[tuple[WorknodeId, int, tuple[object, ...]], list[Flag]] = field(factory=dict)
    #: `Index.written` and the time step at which `flags` had all recent tasks.
    complete_at: tuple[int, int] | None = None
    _feed: ChangeFeed = field(factory=ChangeFeed)

    def forget_changed(self, store: Store) -> None:
        """A write from across a partition may be older than the task's last change."""
        if self._feed.attach(store):
            self.flags = {}
            self.complete_at = None
        if changed := self._feed.changed:
            self.flags = {key: it for key, it in self.flags.items() if key[0] not in changed}
            self.complete_at = None
            changed.clear()


async def incidents(
    context: Context, root: WorknodeId | None = None
) -> list[tuple[WorknodeId, Flag]]:
    """
    Return the incidents that are not handled, the latest first. Cost: O(recent tasks).

    Those outside *root* may be left out.
    """
    node = context.node
    # The monitor of an embedded node is no reason to build an index.
    index = await index_for(context) if context.operation or index_of(node).exists else None
    known = node.services.get(_Known)
    if index is not None:
        await _update(known, index, root)
    recent = [
        (task, flag)
        for (task, *_), found in known.flags.items()
        for flag in found
        if flag["code"] not in {UNKNOWN_OUTCOME, _REVOKED_INPUT}
    ]
    lasting = (
        (task, flag)
        for task in changed_checks.unanswered(node.replica)
        for flag in _flags(node, task)
        if flag["code"] == changed_checks.CODE
    )
    return [
        *_unhandled_of(node, with_due_calls(node), UNKNOWN_OUTCOME),
        *_unhandled_of(node, doubted_tasks(node), _REVOKED_INPUT),
        *recent,
        *(it for it in lasting if it not in recent),
    ]


async def _update(known: _Known, index: Index, root: WorknodeId | None) -> None:
    """Make *known* have the flags of the recent tasks, at least of those within *root*."""
    node = index.node
    known.forget_changed(node.replica.store)
    moment = index.written, node.now().wall_ms // _EXPIRY_STEP_MS
    if known.complete_at == moment:
        return
    slices = query_slices(node)

    @cache
    def withdrawn(parent: WorknodeId) -> tuple[object, ...]:
        """What changes whenever an item at or above *parent* is cancelled or archived."""
        store = node.replica.store
        stopped = node.tasks.barrier(parent, LANDING, Cancelled, CancelledGoal)
        notes = (withdrawals.note_stamps(store, item) for item in lineage(store, parent))
        return stopped, *notes, *withdrawals.archivings(store, parent).values()

    def message_count(item: WorknodeId) -> int:
        return len(task_messages(node.replica.store, item))

    @cache
    def inherited_count(parent: WorknodeId) -> int:
        return sum(map(message_count, lineage(node.replica.store, parent)))

    flags = {}
    latest = await _recent(index)
    skipped = _outside(node.replica.store, root, latest)
    may_be_told = has_messages(node.replica.store)
    may_skip = spare_uneventful_tasks()
    for task, parent in (it for it in latest if it[0] not in skipped):
        store = node.replica.store
        messages = message_count(task) + inherited_count(parent) if may_be_told else 0
        # Most tasks have no subtasks, and so need not be read from the disk.
        has_subtasks = not all(_is_plain_file(store, it) for it in store.tree.family(task))
        is_affected = has_subtasks or messages or any(withdrawn(parent))
        if may_skip and not is_affected and store.grade(task) is Grade.UNEVENTFUL:
            continue
        rivals = built_twice(store, task) if has_subtasks else ()
        key = task, messages, (*withdrawn(parent), *rivals)
        is_known = key in known.flags
        flags[key] = known.flags[key] if is_known else unhandled(node, task)
        if has_subtasks or not is_known:
            await slices.next()
            await node.settled()
    if skipped:
        flags |= {key: it for key, it in known.flags.items() if key[0] in skipped}
    known.flags = flags
    known.complete_at = None if skipped else moment


def _is_plain_file(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is an attachment, a log or a result, which gives its task no incident."""
    creation = store.grade(item) is Grade.UNEVENTFUL and store.creation(item)
    return bool(creation and creation[1].kind != TASK)


def _outside(
    store: Store, root: WorknodeId | None, tasks: list[tuple[WorknodeId, WorknodeId]]
) -> set[WorknodeId]:
    """Return those of the *tasks*, which come with their parents, that are not within *root*."""
    if root is None or root == store.root:
        return set()
    parents = {it for it in {parent for _, parent in tasks} if not is_within(store, it, root)}
    return {task for task, parent in tasks if parent in parents and task != root}


def _unhandled_of(
    node: Node, tasks: Iterable[WorknodeId], code: str
) -> list[tuple[WorknodeId, Flag]]:
    return [(it, flag) for it in tasks for flag in unhandled(node, it) if flag["code"] == code]


def _is_lasting(node: Node, task: WorknodeId) -> bool:
    return bool(unknown_calls(node, task)) or task in doubted_tasks(node)


def needs_person(node: Node, task: WorknodeId, age_ms: int) -> bool:
    """Whether a task that has last changed *age_ms* ago has an incident that is not handled."""
    is_listed = age_ms < INCIDENT_MS or _is_lasting(node, task)
    return is_listed and bool(unhandled(node, task))


async def _recent(index: Index) -> list[tuple[WorknodeId, WorknodeId]]:
    """Return the latest completed tasks with their parents, and those that batches displace."""
    node = index.node
    slices = query_slices(index.node)
    since_ms = node.now().wall_ms - INCIDENT_MS
    rows = index.rows(_RECENT, since_ms, LOOKED_AT_MAX)
    latest = [row[:2] for row in rows]
    if len(rows) < LOOKED_AT_MAX or not any(is_in_batch for *_, is_in_batch in rows):
        return latest
    until_ms = rows[-1][2]
    # The tasks that have ended in that last millisecond are found again.
    wanted = sum(is_in_batch or ended_ms == until_ms for *_, ended_ms, is_in_batch in rows)
    displaced: list[tuple[int, WorknodeId, WorknodeId]] = []
    # The last pages usually have the latest tasks, which spares reading the rows of the others.
    for keys in reversed(list(key_ranges(index))):
        found = index.rows(_OUTSIDE_BATCHES, *keys, since_ms, until_ms, wanted)
        displaced = nlargest(wanted, displaced + found)
        if len(displaced) == wanted:
            since_ms = displaced[-1][0]
        await slices.next()
    await node.settled()
    return list(dict.fromkeys(latest + [row[1:] for row in displaced]))


def unhandled(node: Node, task: WorknodeId) -> list[Flag]:
    """Return the incidents of a task to which no person has responded."""
    replica = node.replica
    if not (events := _events(node, task)) or _older_response_hlc(replica, task) > max(events):
        return []
    responses = [to_json(names) for _, _, names in log(replica, task, NS_COMMENT, RESPONSES)]
    informed = [
        names
        for names in responses
        if isinstance(names, list) and all(f"{hlc:x}" in names for hlc in events)
    ]
    flags = _flags(node, task)
    return [flag for flag in flags if not any(flag["code"] in names for names in informed)]


def incident_names(node: Node, task: WorknodeId) -> list[str]:
    """Return what a response names: the codes of a task's incidents, and what has led to them."""
    row = node.tasks.row(task)
    is_recent = row is not None and row.ended_ms >= node.now().wall_ms - INCIDENT_MS
    is_listed = is_recent or task in changed_checks.unanswered(node.replica)
    is_listed = is_listed or _is_lasting(node, task)
    events = _events(node, task) if is_listed else []
    codes = {flag["code"] for flag in _flags(node, task)} if events else set()
    return sorted({*codes, *(f"{hlc:x}" for hlc in events)}) if codes else []


def _flags(node: Node, task: WorknodeId) -> list[Flag]:
    return [flag for flag in outcome_of(node, task)["flags"] if flag["code"] in INCIDENTS]


def _events(node: Node, task: WorknodeId) -> list[int]:
    """Return the timestamps of a task's end and of what it missed; none if it has no incident."""
    replica = node.replica
    completion = history_of(replica.store, task).completion
    if completion is None:
        return list(INCIDENTS[UNKNOWN_OUTCOME].events(replica, task))
    finders = dict.fromkeys(incident.events for incident in INCIDENTS.values())
    events = [hlc for find in finders for hlc in find(replica, task)]
    events += {it.revoked_hlc for it in doubted_tasks(node).get(task, ())}
    return [completion.hlc, *events] if events else []


def _older_response_hlc(replica: Replica, task: WorknodeId) -> int:
    """Return the last comment or archiving without a response, which only the clock can place."""
    comments = [(task, hlc) for hlc, _, _ in log(replica, task, NS_COMMENT, "comments")]
    acts = [*comments, *withdrawals.archivings(replica.store, task).items()]
    explained = {
        (item, hlc)
        for item in dict(acts)
        for hlc, _, _ in log(replica, item, NS_COMMENT, RESPONSES)
    }
    return max((hlc for item, hlc in acts if (item, hlc) not in explained), default=0)
