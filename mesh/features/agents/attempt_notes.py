"""
What each attempt has reported, apart from its outcome, and the task's summary that follows from it.

A delivery's result is replaced by the next one, and a failure stores only a short reason. So the
texts are also appended to a hidden log on the task.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from capability.values import Value
from crdt.cells import SET
from mesh.core.branches import COMMITTED_NOTE
from mesh.core.writes import Append
from mesh.features.agents.claim_views import current_delivery
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS, RESULT, reopened_hlc
from mesh.worknode.lifecycle.facts import Delivered
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.review_claims import ATTEMPT_NOTES
from mesh.worknode.lookup.reading import log, read_fields
from mesh.worknode.syntax.text import from_json, id_bytes, id_text, node_of, node_value, to_json

#: The final message of a run that said it was done, that of any other run, and a check's outcome.
SUMMARY: Final = "summary"
MESSAGE: Final = "message"
CHECK: Final = "check"
#: A summary has the first delivery's text, and those of the latest repairs. Guesses.
_FIRST_CHARACTERS_MAX: Final = 4_000
_REPAIR_CHARACTERS_MAX: Final = 1_000
_REPAIRS_MAX: Final = 4


class Note(NamedTuple):
    """A text that the node *signer* recorded on one of its attempts."""

    hlc: int
    signer: NodeKey
    attempt: int
    kind: str
    text: str


def note_writes(task: WorknodeId, attempt: int, kind: str, text: Value) -> list[Append]:
    """Return the write that records *text*, which may refer to a result's document, if any."""
    document = node_of(text)
    content = {"text": text} if document is None else {"document": id_text(document)}
    value = from_json({"attempt": attempt, "kind": kind, **content})
    return [Append(task, NS_WORK, ATTEMPT_NOTES, value)] if text else []


def notes_of(replica: Replica, task: WorknodeId) -> list[Note]:
    """Return a task's notes, oldest first, with the result of a delivery that has no note."""
    notes = []
    for hlc, signer, value in log(replica, task, NS_WORK, ATTEMPT_NOTES):
        match to_json(value):
            case {"attempt": int(attempt), "kind": str(kind), "text": str(text)}:
                notes.append(Note(hlc, signer, attempt, kind, _text(replica, text)))
            case {"attempt": int(attempt), "kind": str(kind), "document": str(name)} if (
                document := id_bytes(name)
            ):
                notes.append(Note(hlc, signer, attempt, kind, _text(replica, node_value(document))))
    cell = replica.store.register(task, NS_PLAIN, RESULT)
    delivered = read_fields(replica, task).members(NS_PLAIN, DELIVERED_ATTEMPTS, SET)
    last = max((attempt for attempt in delivered if type(attempt) is int), default=None)
    is_noted = any((note.attempt, note.kind) == (last, SUMMARY) for note in notes)
    if cell is not None and last is not None and not is_noted:
        signer = replica.author_of(cell.dot)
        notes.append(Note(cell.hlc, signer, last, SUMMARY, _text(replica, cell.value)))
    return sorted(note for note in notes if note.text)


def summary_of(replica: Replica, task: WorknodeId) -> str | None:
    """
    Describe the whole change of a delivered or completed task; None for any other.

    That is the first summary since the task was last reopened, and what each repair has added.
    """
    state = replica.store.task_state(task)
    if state.result is None and current_delivery(replica, task) is None:
        return None
    notes = [note for note in notes_of(replica, task) if note.kind == SUMMARY]
    stored = state.result.value if state.result else None
    delivery = current_delivery(replica, task)
    if delivery and (history := history_of(replica.store, task)).has_race:
        # Work from the other side of a partition is no part of this change.
        facts = filter(history.is_of_this_round, history.of(Delivered))
        own = {(it.hlc, it.author) for it in facts if it is delivery.fact or delivery.fact.saw(it)}
        notes = [note for note in notes if (note.hlc, note.signer) in own]
        stored = None
    else:
        notes = [note for note in notes if note.hlc > reopened_hlc(state)]
    texts = {note.attempt: note.text for note in notes}
    result = _text(replica, stored[1]) if isinstance(stored, tuple) else ""
    parts: list[str] = []
    for text in filter(None, (*texts.values(), result)):
        if not any(text in part for part in parts):
            parts = [*(part for part in parts if part not in text), text]
    if not parts:
        return None
    repairs = (f"Then: {cut(part, _REPAIR_CHARACTERS_MAX)}" for part in parts[1:][-_REPAIRS_MAX:])
    return "\n\n".join((cut(parts[0], _FIRST_CHARACTERS_MAX), *repairs))


def cut(text: str, characters_max: int) -> str:
    return text if len(text) <= characters_max else f"{text[:characters_max]}…"


def _text(replica: Replica, result: Value) -> str:
    """Return a stored result, or the first part of its document, without the routine note."""
    document = node_of(result)
    if document is not None and replica.store.exists(document):
        result = read_fields(replica, document).register(NS_PLAIN, "body")
    lines = result.splitlines() if isinstance(result, str) else ()
    return "\n".join(line for line in lines if not line.startswith(COMMITTED_NOTE)).strip()
