"""
Whether a person or an agent has changed an open task's text. A signature names only a machine.

A guard adds a mark to the entry of each such change. The changes that early releases have stored
have no marks.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from mesh.core.workers import is_job_session
from mesh.core.writes import Append, Create, SetRegister, Write
from mesh.features.agents.authority import AGENT_PROGRAMS, is_person, is_restricted_to_fields
from mesh.features.agents.claim_views import Caller, current_delivery
from mesh.features.agents.registry import agent_of, session_name
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs import files
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import Json, from_json, to_json
from mesh.worknode.syntax.text_versions import MARKS
lazy from mesh.features.memory.handlers import caller_name, tasks_claimed_by

COMMENTS: Final = "comments"
#: In the mark of a comment that gives the reason for a rejection.
REJECTION: Final = "rejection"
#: In the mark of a correction whose author's node still expected a delivery.
IN_TIME: Final = "in_time"
#: The fields that a prompt quotes.
TEXTS: Final = ("title", "description", "acceptance_criteria", "design", "notes")
#: A larger batch is an import's, and may have no room for marks.
_WRITES_MAX: Final = 64
_COMMENTING: Final = frozenset({"comment", "update", "edit", "executive_verdict"})
_ATTACHING: Final = frozenset({"attach", "file_upload", "file_send"})
_AGENT_NAME: Final = re.compile(rf"(\S+ )?({'|'.join(AGENT_PROGRAMS)})\S* \S+ at ")


def is_persons_name(name: Json) -> bool:
    """Return whether a text without a mark counts as a person's, by the name of its author."""
    return isinstance(name, str) and not _AGENT_NAME.match(name)


def is_persons_comment(comment: Json) -> bool:
    """Like `is_persons_name`. Questions and answers have a type, and end or start a run."""
    is_plain = isinstance(comment, dict) and "type" not in comment
    return is_plain and is_persons_name(comment.get("author"))


def speaks_for_person(context: Context, task: WorknodeId) -> bool:
    """
    Return whether the caller's message or edit is a person's correction of *task*.

    A program that has no task, such as an assistant that uses MCP, passes on its user's words.
    """
    held = tasks_claimed_by(context, Caller.of(context))
    is_working = is_job_session(context.session) or task in held
    if is_working:
        return False
    return is_person(context) or not held


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Return the marks for *writes*."""
    if len(writes) > _WRITES_MAX:
        return ()
    edits: dict[WorknodeId, list[SetRegister]] = {}
    marks = _file_marks(context, writes) if context.operation in _ATTACHING else []
    for write in writes:
        match write:
            case SetRegister(name=name) if name in TEXTS and write.ns == NS_PLAIN:
                if _is_open_task(context, write.node):
                    edits.setdefault(write.node, []).append(write)
            case Append(name="comments") if context.operation in _COMMENTING:
                if write.ns == NS_COMMENT and _is_open_task(context, write.node):
                    is_persons = is_person(context) and speaks_for_person(context, write.node)
                    # An agent's comment needs a mark only if its author's name misleads.
                    if is_persons or is_persons_comment(to_json(write.value)):
                        marks.append(_mark(context, write, [COMMENTS], is_persons=is_persons))
    for task, changes in edits.items():
        fields = read_fields(context.node.replica, task)
        new = [w.name for w in changes if (w.value or None) != fields.register(NS_PLAIN, w.name)]
        is_persons = bool(new) and speaks_for_person(context, task)
        marks.append(_mark(context, changes[0], new, is_persons=is_persons))
    return () if marks and is_restricted_to_fields(context) else marks


def rejection_marks(context: Context, task: WorknodeId) -> list[Write]:
    """Make a person's rejection a correction, for a run that has begun without it."""
    if is_restricted_to_fields(context):
        return []
    mark = {"fields": [COMMENTS], "by": caller_name(context), REJECTION: True}
    return [Append(task, NS_COMMENT, MARKS, from_json(mark))]


def _file_marks(context: Context, writes: Sequence[Write]) -> list[Write]:
    """Mark a new file as an agent's, or as a person's correction of its task."""
    replica = context.node.replica
    fields = {w.name: w for w in writes if type(w) is SetRegister}
    task = next((write.parent for write in writes if isinstance(write, Create)), None)
    if task is None or (files.ROLE in fields and fields[files.ROLE].value in files.INTERNAL_ROLES):
        return []
    if is_job_session(context.session):
        return [SetRegister(fields["title"].node, NS_PLAIN, files.FROM_AGENT, True)]
    if not _is_open_task(context, task) or not speaks_for_person(context, task):
        return []
    # A token's file, such as a log from CI, is no instruction. The web UI's is a person's.
    if context.token is not None and not is_person(context):
        return []
    # `mesh attach` names no session, so any holder but a worker may be the caller.
    if claim := replica.store.task_state(task).holder:
        agent = agent_of(replica, replica.author_of(claim.at), claim.session)
        if not is_job_session(session_name(replica, agent)):
            return []
    mark = {"name": fields["title"].value, **_persons_mark(context, task)}
    return [Append(task, NS_COMMENT, files.ADDED, from_json(mark))]


def _is_open_task(context: Context, item: WorknodeId) -> bool:
    store = context.node.replica.store
    return kind_of(store, item) in CLAIMABLE and store.task_state(item).result is None


def _persons_mark(context: Context, task: WorknodeId) -> dict[str, str | bool]:
    """Name the person, and say whether this node still expects a delivery of *task*."""
    node = context.node
    is_cancelled = node.tasks.stage(task, node.now().wall_ms) is Stage.CANCELLED
    is_in_time = not is_cancelled and current_delivery(node.replica, task) is None
    return {"by": caller_name(context), IN_TIME: is_in_time}


def _mark(
    context: Context, write: SetRegister | Append, fields: list[str], *, is_persons: bool
) -> Write:
    mark = {"fields": fields, **_persons_mark(context, write.node)} if is_persons else {}
    return Append(write.node, write.ns, MARKS, from_json(mark))
