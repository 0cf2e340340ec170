"""
Who wrote the text that reaches a task's command, and where that text came from.

The log signs every write, but a signature names only a machine. An import, a trigger or an agent
on that machine passes on what someone else wrote, so each leaves a record of its source.

An agent's text needs a trusted machine as well as a trusted task, since any member can sign text
and claim that an agent wrote it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN, NS_PLAN
from capability.permissions import COMMENT
from capability.values import Value
from crdt.cells import REGISTER, CellKey, DotCell, RegisterCell, dot_entry
from mesh.core.errors import Denied
from mesh.core.writes import AddToSet, Append, Create, SetRegister, Write
from mesh.features.agents.authority import is_person, permission_filter
from mesh.features.agents.claim_views import Caller, current_delivery
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.triggers.trigger import KIND as TRIGGER
from mesh.triggers.trigger import SETTINGS
from mesh.worknode.items.kinds import BUILT_IN_KINDS
from mesh.worknode.items.view import HIDDEN, kind_of
from mesh.worknode.lifecycle.delivery import DELIVERED
from mesh.worknode.lifecycle.gates import PREFIX as GATE
from mesh.worknode.lifecycle.review_claims import RETURNS
from mesh.worknode.lookup.reading import log, read_fields
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import node_of, node_value, to_json
from mesh.worknode.syntax.text_versions import VERSION_CELLS
lazy from mesh.features.memory.handlers import tasks_claimed_by

#: The set of digests of untrusted text that a person has read and accepted.
VOUCHED: Final = "vouched"
#: The list of the tasks on which agents were working when they wrote an item's text.
_SOURCES: Final = "_sources"
#: The list of the forge's users whose reviews were passed on to a task.
_REVIEWERS: Final = "_reviewers"
_CONTEXT: Final = ("title", "description")
_INSTRUCTIONS: Final = frozenset(
    {*_CONTEXT, "design", "notes", "acceptance_criteria", "comments", "choice", "close_reason"}
)
#: Any field that is not one of these is the user's own, and may be a task command's input.
_BUILT_IN: Final = frozenset(field.name for field in BUILT_IN_KINDS["task"].fields)
#: The kinds whose text reaches a prompt.
_PROMPTING: Final = CLAIMABLE | {"project", "swarm", "department", "decision", "issue"}
_AUTHOR_KEYS: Final = ("created_by", "author", "user", "reporter", "creator")
_SOURCE_KEYS: Final = ("source_id", "created_by")
#: A write to one of these fields changes the apparent author of the item.
_PROVENANCE: Final = frozenset(
    {*_AUTHOR_KEYS, *_SOURCE_KEYS, "source_extra", "external_ref", TRIGGER}
)
UNKNOWN_AUTHOR: Final = "unknown"


class Text(NamedTuple):
    """One piece of text: the node that signed it and, if imported, its author in the source."""

    what: str
    signer: NodeKey
    author: str | None
    hlc: int
    value: Value


def texts_of(replica: Replica, item: WorknodeId, *, is_context: bool) -> Iterator[Text]:
    """Yield an item's text; with *is_context*, only what the tasks below it inherit."""
    record = replica.store.worknodes.get(item)
    if record is None:
        return
    author = _source_author(replica, item)
    is_trigger = kind_of(replica.store, item) == TRIGGER
    for key, cell in record.cells.items():
        is_setting = is_trigger and key[1] in SETTINGS
        if not (is_setting or _is_text(key, is_context=is_context)):
            continue
        what = "comment" if key[1] == "comments" else key[1].removeprefix("_text:").lstrip(HIDDEN)
        if isinstance(cell, RegisterCell) and not cell.empty():
            # A delivery is a worker's, also on a task that came from a tracker.
            source = None if key[1] == DELIVERED else author
            yield Text(what, replica.author_of(cell.dot), source, cell.hlc, cell.value)
        for dot, (hlc, value) in cell.dots.items() if isinstance(cell, DotCell) else ():
            yield Text(what, replica.author_of(dot), _comment_author(value), hlc, value)
    yield from () if is_context else _mirrored_delivery(replica, item)
    for hlc, signer, login in () if is_context else log(replica, item, NS_COMMENT, _REVIEWERS):
        yield Text("review", signer, str(to_json(login)), hlc, login)
    for step in () if is_context else record.steps:
        # Only a result has (ok, value).
        if isinstance(step.value, tuple):
            yield Text("result", replica.author_of(step.at), None, step.hlc, step.value)
            document = node_of(step.value[-1])
            body = read_fields(replica, document).cells.values() if document else ()
            for part in (cell for cell in body if isinstance(cell, RegisterCell) and cell.value):
                yield Text("result", replica.author_of(part.dot), None, part.hlc, part.value)


def _mirrored_delivery(replica: Replica, item: WorknodeId) -> Iterator[Text]:
    """Yield the current delivery, if the register that shows it is from another entry."""
    delivery = current_delivery(replica, item)
    mirror = replica.store.register(item, NS_PLAIN, DELIVERED)
    if delivery and dot_entry(delivery.dot) != dot_entry(getattr(mirror, "dot", 0)):
        yield Text(DELIVERED, delivery.fact.author, None, delivery.hlc, delivery.fact.about)


def _is_text(key: CellKey, *, is_context: bool) -> bool:
    namespace, name, _ = key
    if key in VERSION_CELLS.values():
        # Concurrent edits are merged, so each of their authors counts.
        return not is_context or key == VERSION_CELLS["description"]
    if is_context or name in _PROVENANCE:
        return namespace == NS_PLAIN and (name in _CONTEXT or name in _PROVENANCE)
    is_own_field = namespace == NS_PLAIN and name not in _BUILT_IN and name[:1] != HIDDEN
    return name in _INSTRUCTIONS or name == RETURNS or is_own_field


def gate_texts(replica: Replica, item: WorknodeId) -> Iterator[Text]:
    """Yield the gates that are defined on an item. A validator runs their commands."""
    for (namespace, name, _), cell in read_fields(replica, item).cells.items():
        is_gate = namespace == NS_PLAN and name.startswith(GATE)
        if is_gate and isinstance(cell, RegisterCell) and cell.value is not None:
            yield Text(
                name[1:].replace(":", " "), replica.author_of(cell.dot), None, cell.hlc, None
            )


def _source_author(replica: Replica, item: WorknodeId) -> str | None:
    """Return who wrote an imported item in its tracker; None if it is not from a tracker."""
    fields = read_fields(replica, item)
    is_imported = any((NS_PLAIN, key, REGISTER) in fields.cells for key in _SOURCE_KEYS)
    kept = to_json(fields.register(NS_PLAIN, "source_extra"))
    record = {key.lower(): value for key, value in kept.items()} if isinstance(kept, dict) else {}
    stored = (to_json(fields.register(NS_PLAIN, key)) for key in _AUTHOR_KEYS if is_imported)
    for author in filter(None, (*stored, *map(record.get, _AUTHOR_KEYS))):
        name = author.get("login") or author.get("name") if isinstance(author, dict) else author
        return name if isinstance(name, str) else UNKNOWN_AUTHOR
    return UNKNOWN_AUTHOR if is_imported and fields.register(NS_PLAIN, "external_ref") else None


def _comment_author(value: Value) -> str | None:
    # Only an import stores a comment's time in it.
    comment = to_json(value)
    if isinstance(comment, dict) and "at" in comment:
        return str(comment.get("author") or UNKNOWN_AUTHOR)
    return None


def reviewer_writes(task: WorknodeId, logins: Sequence[str]) -> list[Write]:
    """Return the writes that name the authors of the feedback in the same entry."""
    return [Append(task, NS_COMMENT, _REVIEWERS, login or UNKNOWN_AUTHOR) for login in logins]


def source_write(item: WorknodeId, task: WorknodeId) -> Write:
    """Return the write after which *item* is trusted only if *task* is."""
    return Append(item, NS_COMMENT, _SOURCES, node_value(task))


def sources_of(replica: Replica, item: WorknodeId) -> list[WorknodeId]:
    """Return the trigger that created an item, and the tasks whose agents have written in it."""
    values = [value for _, _, value in log(replica, item, NS_COMMENT, _SOURCES)]
    values.append(read_fields(replica, item).register(NS_PLAIN, TRIGGER))
    return list(filter(None, map(node_of, values)))


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Return writes that record from which task an agent writes text into other items."""
    texts = [w for w in writes if isinstance(w, SetRegister | Append | AddToSet)]
    if not texts or is_person(context):
        return ()
    if any(write.name == VOUCHED for write in texts):
        raise Denied("an agent cannot vouch for a task's text", hint="ask a person to read it")
    replica = context.node.replica
    new = [write for write in writes if isinstance(write, Create)]
    items = {
        write.node
        for write in texts
        if (write.name in _INSTRUCTIONS or write.name == "fix")
        and (
            kind_of(replica.store, write.node) in _PROMPTING
            if replica.store.exists(write.node)
            else any(creation.kind in _PROMPTING for creation in new)
        )
    }
    held = tasks_claimed_by(context, Caller.of(context)) if items else []
    if not held or not permission_filter(context, COMMENT)(held[0]):
        return ()
    return [
        source_write(item, task)
        for item in sorted(items.difference(held))
        for task in held
        if task not in sources_of(replica, item)
    ]
