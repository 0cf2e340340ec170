"""
The limits on generations and descendants, which stop a task that splits itself for ever.

A task beyond a limit is created with a question, and so does not start. Refusing it would fail its
maker, and stopping the maker would interrupt a run that has been paid for. The maker waits for it
as for any other subtask or child. `mesh.worknode.items.descent` has what is stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.core.errors import Denied
from mesh.core.writes import Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.agents.questions import question_write
from mesh.features.memory.handlers import caller_name
from mesh.features.memory.question_alerts import escalation_writes
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items import descent
from mesh.worknode.items.descent import LIMIT_QUESTION, Descent
from mesh.worknode.lookup.names import short_id

#: The descendants of one head. Guesses: more than a goal has with two full levels of subtasks, and
#: ten times the largest map that is tested.
AGENTS_TASKS_MAX: Final = 1_000
CHILDREN_MAX: Final = 1_000_000
#: A node logs and checks a head's children once it has created this many. So a small family costs
#: no write, and each node may exceed the limit by that many.
_CHILDREN_PER_RECORD: Final = 1_000
_HEADS_MAX: Final = 4_096


class Sort(NamedTuple):
    """A sort of descendants: how many a head may have, and how many a node logs at once."""

    most: int
    per_record: int


AGENTS_TASKS: Final = Sort(AGENTS_TASKS_MAX, 1)
CHILDREN: Final = Sort(CHILDREN_MAX, _CHILDREN_PER_RECORD)


@define
class _Heads:
    """What this node remembers of the heads whose descendants it has created lately."""

    unlogged: dict[WorknodeId, int] = field(factory=dict)
    #: The last question that people were told of, and the task that asks it.
    announced: dict[WorknodeId, tuple[str, WorknodeId]] = field(factory=dict)


async def admit(context: Context, of_new: Descent, count: int, sort: Sort) -> str | None:
    """Count new descendants; or, if they are beyond a limit, return the question for them."""
    node = context.node
    store = node.replica.store
    head, generation = of_new
    # A first generation is within every limit, which saves most maps the search for one.
    if generation > 1 and generation > (most := descent.generations_max(store, head)):
        return _question(context, head, f"{most:,} generations of")
    heads = context.services.get(_Heads)
    unlogged = heads.unlogged.get(head, 0) + count
    is_due = unlogged >= sort.per_record
    if is_due and descent.descendants(store, head) + unlogged > sort.most:
        return _question(context, head, f"{sort.most:,}")
    put_newest(heads.unlogged, head, unlogged, _HEADS_MAX)
    if is_due:
        # If the head lies outside this member's rights, the count stays in memory.
        with suppress(Denied):
            await node.submit([descent.descendants_write(store, head, unlogged)])
            heads.unlogged[head] = max(0, heads.unlogged.get(head, 0) - unlogged)
    return None


def _question(context: Context, head: WorknodeId, limit: str) -> str:
    short = short_id(context.node.replica, head)
    return (
        f"{LIMIT_QUESTION} The work on task {short} has led to over {limit} tasks, and may never "
        f"end. If it is to go on, a person can raise the limit: mesh resume {short}"
    )


def asking_writes(
    context: Context,
    head: WorknodeId,
    question: str,
    tasks: Sequence[tuple[WorknodeId, WorknodeId]],
) -> list[Write]:
    """
    Return the writes with which new *tasks*, each given with its parent, ask the *question*.

    Thousands of a head's descendants may ask it, so people get a message only about the first.
    """
    author = caller_name(context)
    writes: list[Write] = []
    for task, _ in tasks:
        writes += stops.put(writer_for(context, task), stops.Asked(question))
        writes.append(question_write(task, question, author=author, attempt=None))
    announced = context.services.get(_Heads).announced
    text, asker = announced.get(head, ("", head))
    if text != question or not is_beyond_limit(context, asker):
        first, parent = tasks[0]
        put_newest(announced, head, (question, first), _HEADS_MAX)
        title = f"Task {short_id(context.node.replica, head)} keeps creating tasks"
        writes += escalation_writes(context, parent, first, title, question)
    return writes


def is_beyond_limit(context: Context, task: WorknodeId) -> bool:
    """Whether a task waits with the question of a limit."""
    return any(
        isinstance(stop, stops.Asked) and stop.text.startswith(LIMIT_QUESTION)
        for stop in context.node.tasks.stops(task)
    )
