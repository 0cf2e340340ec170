"""
The authority of a confined command: it reads its project, and acts on its own task.

A worker relays the command's connections to the node, and starts each with a `confine` request. The
node then treats the connection as an `AttemptToken`, on top of the rules for any token that is
confined to a subtree. Nothing is stored, so an attempt outlasts a restart of the node, and its
authority ends with its socket.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.core.errors import Denied, UsageError
from mesh.core.writes import Create, Move, SetRegister, Write
from mesh.operations.spec import Operation
from mesh.operations.tokens import Token
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.folders import folder_named
lazy from mesh.worknode.decisions.follow_ups import proposing_writes

if TYPE_CHECKING:
    from mesh.operations.context import Context
    from mesh.replica.replica import Replica

_MEMORY_FOLDER: Final = "memory"
#: Operations that write nothing themselves, although they are not plain reads of a subtree.
_READS: Final = frozenset({"mcp", "hook", "watch"})
_UPLOADS: Final = frozenset({"file_upload", "file_send"})
#: Operations whose `node` must be the task itself.
_ON_TASK: Final = (
    _UPLOADS
    | {"claim", "progress", "done", "fail", "release", "ask", "gate_check"}
    | {"usage_record"}
)
#: Operations that can write any field, and are therefore judged by their writes.
_EDITS: Final = frozenset({"create", "update", "edit", "comment", "dep_add"})
_MEMORY: Final = frozenset({"remember", "decide", "error_add"})
#: Arguments that would claim other work, skip a rule, speak for the worker, or name a path.
_FORBIDDEN: Final = ("claim", "claim_next", "override", "commit", "files", "force", "attach")
#: What only the worker says about usage. The command adds to its own attempt.
_WORKERS_USAGE: Final = ("attempt", "agent_session", "priced_tokens", "spent", "rung")
#: The roles of files that count as evidence because the worker's session attached them.
_EVIDENCE: Final = ("patch", "check", "log")
#: The instructions of the task itself stay as they were, because its review relies on them.
_TASK_FIELDS: Final = frozenset({"comments", "notes", "depends_on", "related"})
_SUBTASK_FIELDS: Final = _TASK_FIELDS | {
    *("title", "description", "design", "acceptance_criteria"),
    *("priority", "due", "type", "labels", "discovered_from"),
}


@frozen
class AttemptToken(Token):
    """The token of one confined attempt. Without a *task* it can only read."""

    task: WorknodeId | None = None
    #: The worker's process. Process ids inside a sandbox mean nothing to the node.
    process: str = ""

    def allows(self, operation: Operation, args: object) -> bool:  # noqa: ARG002
        is_read = operation.effect == operation.may == "read" and operation.subtree is not None
        acts = self.task is not None and operation.name in _ON_TASK | _EDITS | _MEMORY
        return is_read or acts or operation.name in _READS


def attempt_token(replica: Replica, request: object) -> AttemptToken:
    """
    Return the token for a `confine` request, which names a `session`, `process` and `node`.

    Its subtree is the nearest project that contains the node, or else the whole tree.
    """
    names = ("session", "process", "node")
    if not isinstance(request, dict) or not all(isinstance(request.get(n), str) for n in names):
        raise UsageError("confine needs session, process and node", hint="pass each as text")
    store = replica.store
    item = resolve(replica, request["node"])
    lineage = (item, *ancestors_of(store, item))
    project = next((other for other in lineage if kind_of(store, other) == "project"), store.root)
    task = item if kind_of(store, item) in CLAIMABLE else None
    session = request["session"]
    return AttemptToken(
        "sandbox", "", session, (), 0, 0, id_text(project), task, request["process"]
    )


def is_memory(store: Store, worknode_id: WorknodeId) -> bool:
    """Whether an item is the folder of the shared memory, or a record in it."""
    return folder_named(store, _MEMORY_FOLDER) in (worknode_id, store.parent(worknode_id))


def confined_arguments(
    replica: Replica, token: AttemptToken, operation: Operation, args: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the arguments with which a confined command's call runs. Raises Denied."""
    name = operation.name
    if not token.allows(operation, args):
        raise _denied(f"use {name}")
    for argument in _FORBIDDEN:
        if args.get(argument) not in (None, False, ()):
            raise _denied(f"use {name} with {argument}")
    if name == "decide" and args["supersedes"]:
        raise Denied(
            "a confined command cannot supersede a decision",
            hint="propose the change to a person: mesh ask",
        )
    if name in _UPLOADS and args["role"] in _EVIDENCE:
        raise _denied(f"attach a file with the role {args['role']}")
    if name in _ON_TASK:
        named = args["node"] if isinstance(args["node"], tuple) else (args["node"],)
        if any(not reference or resolve(replica, reference) != token.task for reference in named):
            raise _denied(f"use {name} on another task")
    fixed: dict[str, Any] = {"process": token.process, "others": (), "branch": None}
    fixed |= dict.fromkeys(_WORKERS_USAGE if name == "usage_record" else ())
    if name != "hook":
        fixed["folder"] = None
    if name == "create" and token.task is not None:
        fixed["under"] = args["under"] or id_text(token.task)
        fixed["follow_up"] = bool(args["discovered_from"]) and not args["under"]
    return {**args, **{key: value for key, value in fixed.items() if key in args}}


def has_own_default(store: Store, token: Token, operation: Operation) -> bool:
    """Whether an omitted place means the shared memory: the token's project is the whole tree."""
    is_memory_call = isinstance(token, AttemptToken) and operation.name in _MEMORY
    return is_memory_call and token.under == id_text(store.root)


def check_writes(context: Context, token: AttemptToken, writes: Sequence[Write]) -> None:
    """Raise Denied unless a confined command may make these writes."""
    store = context.node.replica.store
    operation = context.operation
    author = context.node.node_key
    proposing = proposing_writes(store, author, token.task, writes) if token.task else []
    for write in (write for write in writes if write not in proposing):
        item = write.parent if isinstance(write, Create) else write.node
        if operation == "comment" and _is_sibling(store, token, item):
            continue
        # An item that does not exist yet is created by this batch, whose Create is checked.
        is_own = not store.exists(item) or token.task in (item, *ancestors_of(store, item))
        if not is_own and not (operation in _MEMORY and _writes_memory(store, token, write, item)):
            raise _denied("change anything outside its task")
        if operation in _EDITS:
            _check_edit(store, token, write)


def _is_sibling(store: Store, token: AttemptToken, item: WorknodeId) -> bool:
    """Whether *item* is another subtask of the goal that the token's task belongs to."""
    goal = store.parent(token.task) if token.task else None
    is_beside = store.parent(item) == goal and kind_of(store, item) in CLAIMABLE
    # The root has no record.
    record = store.worknodes.get(goal) if goal is not None and is_beside else None
    return record is not None and is_goal(record)


def _writes_memory(store: Store, token: AttemptToken, write: Write, item: WorknodeId) -> bool:
    if token.under != id_text(store.root):
        # What it remembers reaches the prompts of its own project only.
        place = item if isinstance(write, Create) else store.parent(item)
        return place is not None and id_text(place) == token.under
    is_folder = isinstance(write, Create) and write.shared_key == _MEMORY_FOLDER.encode()
    return is_memory(store, item) or (is_folder and item == store.root)


def _check_edit(store: Store, token: AttemptToken, write: Write) -> None:
    if isinstance(write, Create):
        if write.kind not in CLAIMABLE:
            raise _denied(f"create a {write.kind}")
        return
    if isinstance(write, Move):
        raise _denied("move an item")
    if store.exists(write.node) and kind_of(store, write.node) not in CLAIMABLE:
        raise _denied(f"edit a {kind_of(store, write.node)}")
    if isinstance(write, SetRegister) and (write.ns, write.name) == STATUS:
        if write.node != token.task or write.value not in ("blocked", "in_progress"):
            raise _denied(f"set the status to {write.value!r:.40}")
        return
    name = getattr(write, "name", "status")
    if name not in (_TASK_FIELDS if write.node == token.task else _SUBTASK_FIELDS):
        raise _denied(f"change the field {name!r:.60} of this task")


def _denied(action: str) -> Denied:
    return Denied(
        f"a confined command cannot {action}",
        hint="it can read its project, comment on its task, add subtasks, ask, remember and finish",
    )
