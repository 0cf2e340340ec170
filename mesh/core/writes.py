"""
Writes that a local session requests, before they are authorized, timestamped and signed.

Field writes carry their namespace and type, so applying them needs no schema; handlers fill these
in from the kind's schema. Values follow the value grammar in docs/development/formats/log.md.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.classes import statically_frozen
from crdt.codec import Value


@statically_frozen
class Create:
    """
    Create an item under *parent*.

    With a *shared_key*, the same parent and key always give the same item. Without one, the *nonce*
    (16 random bytes from the caller) makes the item unique to this author.
    """

    parent: WorknodeId
    kind: str
    shared_key: bytes | None = None
    nonce: bytes | None = None
    schema: int = 1
    position: bytes = b""
    #: Whether claiming the task needs a majority of the voters.
    is_exclusive: bool = False


@statically_frozen
class Move:
    """
    Move the item *node* under *parent*, or under TRASH to archive it.

    *position* is a fractional index that orders it among its siblings.
    """

    node: WorknodeId
    parent: WorknodeId
    position: bytes = b""


@statically_frozen
class SetRegister:
    """
    Set a last-writer-wins field. None unsets it.

    *at_ms* backdates the write, so that a later write by another node wins in either arrival order.
    A buffered write is never backdated.
    """

    node: WorknodeId
    ns: int
    name: str
    value: Value
    at_ms: int | None = None


@statically_frozen
class SetMulti:
    """A request to set a multi-value field: it replaces the values seen, not concurrent ones."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@statically_frozen
class AddToSet:
    """Add a value to a set. An add wins over a concurrent remove."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@statically_frozen
class RemoveFromSet:
    """Remove the adds of *value* that this node has observed."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@statically_frozen
class Increment:
    """Add a signed amount to a counter."""

    node: WorknodeId
    ns: int
    name: str
    amount: int


@statically_frozen
class Append:
    """Append a value to an append-only list, such as comments."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@statically_frozen
class ClaimTask:
    """
    Claim the task *node* for the calling agent; ignored if it already has it.

    *lease_ms* is how long the claim lasts without heartbeats; 0 means indefinitely. *over* is the
    dot of an unresponsive agent's claim that this one takes over.
    """

    node: WorknodeId
    lease_ms: int
    over: int | None = None
    #: The attempt's number, if not the next. For an exclusive task, the quorum certificate sets it.
    attempt: int | None = None


@statically_frozen
class ReleaseTask:
    """
    A request to release the calling agent's claim on the task *node*, if it has one.

    With *by_right*, a caller with the APPROVE permission releases another agent's claim.
    """

    node: WorknodeId
    by_right: bool = False


@statically_frozen
class FinishTask:
    """
    A request to record that an agent's work on a task succeeded (*ok*) or failed.

    *account* is a short result, or None.
    """

    node: WorknodeId
    ok: bool
    account: Value = None


#: Writes that change a task's state. Each also writes the resulting status.
TaskWrite = ClaimTask | ReleaseTask | FinishTask
Write = (
    Create
    | Move
    | SetRegister
    | SetMulti
    | AddToSet
    | RemoveFromSet
    | Increment
    | Append
    | TaskWrite
)
