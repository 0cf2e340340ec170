"""
The version of a task's instructions: people's corrections, and which of them each run has seen.

A *correction* is a person's message, comment, edit, file or rejection. A version is a set of their
keys, not a time, since a correction from across a partition may be older than the run that has
missed it.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b
from typing import Final, Literal, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK
from crdt.cells import LOG, REGISTER, Dot, DotCell, RegisterCell, dot_entry
from crdt.classes import define, field
from crdt.codec import encode
from crdt.text import has_conflict
from mesh.core import sessions
from mesh.core.workers import is_job_session
from mesh.features.agents.registry import agent_of, has_loop, session_name
from mesh.features.memory.messages import CORRECTION, SENDER, inherited_messages
from mesh.features.policy.edits import (
    COMMENTS,
    IN_TIME,
    REJECTION,
    TEXTS,
    is_persons_comment,
    is_persons_name,
)
from mesh.replica.replica import Replica
from mesh.worknode.lookup.reading import log, read_fields
from mesh.worknode.outputs.files import ADDED
from mesh.worknode.resumption.task_messages import is_read_for, task_messages
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import Json, to_json
from mesh.worknode.syntax.text_versions import MARKS, VERSION_CELLS

#: A log in the work namespace, to which a worker adds what its run has been given.
SEEN: Final = "_seen"
#: The latest corrections that count, so that their keys fit in one field.
CORRECTIONS_MAX: Final = 500
_KEY_BYTES: Final = 6


class Correction(NamedTuple):
    """
    One change that a person has made to a task's instructions.

    Attributes:
        by: The person's name; empty if only the machine is known.
        text: That of a message or comment, or a file's name. An edit has `fields` instead.
        is_now: It was sent with `--now`.
        was_open: Its author is known to have seen the task unfinished, whatever the clocks say.
        is_in_time: Its author's node is known to have still expected a delivery.
        is_read: Someone has marked the message as read.
        is_inherited: It is a message to a task above this one.
        is_rejection: It is the comment with which a person has rejected a delivery.
    """

    hlc: int
    signer: NodeKey
    kind: Literal["message", "comment", "edit", "file"]
    by: str
    text: str = ""
    fields: tuple[str, ...] = ()
    is_now: bool = False
    was_open: bool = False
    is_in_time: bool = False
    is_read: bool = False
    is_inherited: bool = False
    is_rejection: bool = False

    @property
    def key(self) -> str:
        identity = encode((self.hlc, self.signer, self.kind, self.text, self.fields))
        return blake2b(identity, digest_size=_KEY_BYTES).hexdigest()


@define
class Version:
    """
    What a worker has recorded of one run.

    Attributes:
        left_out: The keys of the corrections that `--trust` has kept from the run.
        turns_left: The further turns that the run's agent can still be given.
        commit: The commit that the run has delivered.
    """

    seen: set[str] = field(factory=set)
    left_out: set[str] = field(factory=set)
    turns_left: int = 0
    commit: str | None = None


def corrections_of(replica: Replica, task: WorknodeId) -> list[Correction]:
    """Return a task's corrections, oldest first. Buffered writes count once they are in the log."""
    record = replica.store.worknodes.get(task)
    if record is None:
        return []
    found = [*_messages(replica, task), *_comments(replica, record), *_edits(replica, record)]
    found += _files(replica, record)
    return sorted(found)[-CORRECTIONS_MAX:]


def _messages(replica: Replica, task: WorknodeId) -> Iterator[Correction]:
    inherited = set(inherited_messages(replica, task))
    for message in inherited.union(task_messages(replica.store, task)):
        fields = read_fields(replica, message)
        body = fields.cells.get((NS_PLAIN, "body", REGISTER))
        by = fields.register(NS_PLAIN, SENDER)
        stored = to_json(fields.register(NS_PLAIN, CORRECTION))
        mark = stored if isinstance(stored, dict) else {"is_person": is_persons_name(by)}
        if isinstance(body, RegisterCell) and body.value and mark.get("is_person") is True:
            yield Correction(
                body.hlc,
                replica.author_of(body.dot),
                "message",
                str(by),
                str(body.value),
                is_now=mark.get("is_now") is True,
                was_open=mark.get("was_open") is True,
                is_read=is_read_for(replica.store, message, task),
                is_inherited=message in inherited,
            )


def _comments(replica: Replica, record: Worknode) -> Iterator[Correction]:
    marks = {dot_entry(at): mark for at, _, mark in _mappings(record, NS_COMMENT, MARKS)}
    for at, hlc, comment in _mappings(record, NS_COMMENT, COMMENTS):
        mark = marks.get(dot_entry(at))
        if comment.get("text") and (is_persons_comment(comment) if mark is None else "by" in mark):
            by = str((mark or {}).get("by") or comment.get("author"))
            signer = replica.author_of(at)
            text = str(comment["text"])
            is_rejection = _says(mark, REJECTION)
            is_in_time = _says(mark, IN_TIME)
            yield Correction(
                hlc, signer, "comment", by, text, is_in_time=is_in_time, is_rejection=is_rejection
            )


def _files(replica: Replica, record: Worknode) -> Iterator[Correction]:
    for at, hlc, mark in _mappings(record, NS_COMMENT, ADDED):
        signer = replica.author_of(at)
        by = str(mark.get("by"))
        name = str(mark.get("name"))
        yield Correction(hlc, signer, "file", by, name, is_in_time=_says(mark, IN_TIME))


def _edits(replica: Replica, record: Worknode) -> Iterator[Correction]:
    """
    Yield the edits of a task's instructions that are recorded in `MARKS`.

    An edit that an early release has stored has no mark. So the last write of a field also counts
    as an edit, unless its entry has a mark or created the task.
    """
    explained = set(map(dot_entry, record.creates))
    for at, hlc, mark in _mappings(record, NS_PLAIN, MARKS):
        explained.add(dot_entry(at))
        if fields := tuple(name for name in TEXTS if name in _texts(mark.get("fields"))):
            signer = replica.author_of(at)
            by = str(mark.get("by"))
            yield Correction(
                hlc, signer, "edit", by, "", fields, was_open=True, is_in_time=_says(mark, IN_TIME)
            )
    for name in TEXTS:
        cell = record.register(NS_PLAIN, name)
        if cell is not None and dot_entry(cell.dot) not in explained:
            yield Correction(cell.hlc, replica.author_of(cell.dot), "edit", "", fields=(name,))


def _mappings(record: Worknode, ns: int, name: str) -> Iterator[tuple[Dot, int, dict[str, Json]]]:
    cell = record.cells.get((ns, name, LOG))
    for at, (hlc, value) in cell.dots.items() if isinstance(cell, DotCell) else ():
        stored = to_json(value)
        yield at, hlc, stored if isinstance(stored, dict) else {}


def _says(mark: dict[str, Json] | None, key: str) -> bool:
    return mark is not None and mark.get(key) is True


def _texts(value: Json) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def conflicting_fields(replica: Replica, task: WorknodeId) -> list[str]:
    """Return the instructions that have both versions of concurrent edits, between markers."""
    fields = read_fields(replica, task)
    edited = (name for name in TEXTS if VERSION_CELLS.get(name) in fields.cells)
    return [name for name in edited if has_conflict(fields.register(NS_PLAIN, name))]


def version_of(replica: Replica, task: WorknodeId, claim: Step) -> Version | None:
    """Return what the run of *claim* has been given; None if its worker has recorded nothing."""
    version = None
    author = replica.author_of(claim.at)
    for _, signer, value in log(replica, task, NS_WORK, SEEN):
        stored = to_json(value)
        if isinstance(stored, dict) and (signer, stored.get("attempt")) == (author, claim.attempt):
            version = version or Version()
            version.seen.update(_texts(stored.get("seen")))
            version.left_out.update(_texts(stored.get("left_out")))
            turns = stored.get("turns_left")
            commit = stored.get("commit")
            version.turns_left = turns if type(turns) is int else 0
            version.commit = commit if isinstance(commit, str) else version.commit
    return version


def is_workers(replica: Replica, claim: Step) -> bool:
    """Return whether a job of `mesh work` has made a claim."""
    return is_job_session(_session_of(replica, claim))


def is_handlers(replica: Replica, claim: Step) -> bool:
    """Return whether a Python loop has made a claim. Its handler gets no prompt."""
    return has_loop(replica, replica.author_of(claim.at), claim.session)


def is_persons(replica: Replica, claim: Step) -> bool:
    return sessions.is_person(_session_of(replica, claim))


def _session_of(replica: Replica, claim: Step) -> str:
    return session_name(replica, agent_of(replica, replica.author_of(claim.at), claim.session))


def unseen_by(replica: Replica, task: WorknodeId, claim: Step) -> list[Correction]:
    """
    Return the corrections that the run of *claim* has not been given.

    Not every worker records what a run has been given. Without such a record, the run is assumed to
    have the corrections from before its claim. That does not hold for the messages to a Python
    handler's task, which the handler has only if it has read its inbox.
    """
    corrections = corrections_of(replica, task)
    version = version_of(replica, task, claim) if corrections else None
    if version is not None:
        return [one for one in corrections if one.key not in version.seen]
    has_prompt = not (corrections and is_handlers(replica, claim))

    def is_assumed(one: Correction) -> bool:
        is_own_message = one.kind == "message" and not one.is_inherited
        return one.hlc <= claim.hlc and (has_prompt or not is_own_message)

    later = (one for one in corrections if not is_assumed(one))
    # A message that is marked as read counts as given. An inherited message is an exception for a
    # worker's run, since the agent of another task may have marked it.
    return [
        it for it in later if not it.is_read or (it.is_inherited and is_workers(replica, claim))
    ]
