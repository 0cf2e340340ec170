"""
What a local session asks to be written, before it is authorised, stamped and signed.

Fields carry their namespace and type, so that no schema is needed to fold them; doors fill these in
from the kind's schema. Values follow the value grammar of docs/internals/formats/log.md.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.classes import frozen
from crdt.codec import Value


@frozen
class Create:
    """
    A Worknode born under *parent*.

    With a *shared_key* the same parent and key always give the same Worknode; without one, the
    *nonce* (16 random bytes, drawn by the caller) makes it this author's own.
    """

    parent: WorknodeId
    kind: str
    shared_key: bytes | None = None
    nonce: bytes | None = None
    schema: int = 1
    position: bytes = b""
    #: Whether voters decide who may hold it.
    is_exclusive: bool = False


@frozen
class Move:
    """Put *node* under *parent* (TRASH to archive) at a fractional *position*."""

    node: WorknodeId
    parent: WorknodeId
    position: bytes = b""


@frozen
class SetRegister:
    """
    The last writer's value stands; nil unsets.

    With *at_ms* it was written then, and not now: so what another machine has of a later time
    stands, whichever of the two comes later. A write of level LOCAL is always of now.
    """

    node: WorknodeId
    ns: int
    name: str
    value: Value
    at_ms: int | None = None


@frozen
class SetMulti:
    """Replaces the values seen; concurrent ones all stay."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class AddToSet:
    """An add wins over a concurrent remove."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class RemoveFromSet:
    """Removes the adds of *value* that this node has seen, no others."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class Increment:
    """Adds a signed amount to a counter."""

    node: WorknodeId
    ns: int
    name: str
    amount: int


@frozen
class Append:
    """Adds one record to an append-only log."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class ClaimTask:
    """
    The session works on *node* from now on; nothing changes if it does already.

    *lease_ms* is the silence after which others are offered the task, 0: never. *over* is the claim
    that is taken over, by its local dot, if somebody silent holds the task.
    """

    node: WorknodeId
    lease_ms: int
    over: int | None = None
    #: Of an exclusive task: the permit's index.
    attempt: int | None = None


@frozen
class ReleaseTask:
    """
    The session gives *node* back, if it holds it.

    *by_right*: whoever may approve takes it from its holder.
    """

    node: WorknodeId
    by_right: bool = False


@frozen
class FinishTask:
    """What the session's work on *node* came to; *account* says it in short, or is nil."""

    node: WorknodeId
    ok: bool
    account: Value = None


#: Writes on the course of a task; each says beside itself which status follows.
CourseWrite = ClaimTask | ReleaseTask | FinishTask
Write = (
    Create
    | Move
    | SetRegister
    | SetMulti
    | AddToSet
    | RemoveFromSet
    | Increment
    | Append
    | CourseWrite
)
