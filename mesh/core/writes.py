"""
Writes that a local session requests, before they are authorized, timestamped and signed.

Field writes carry their namespace and type, so applying them needs no schema; handlers fill these
in from the kind's schema. Values follow the value grammar in docs/internals/formats/log.md.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.classes import frozen
from crdt.codec import Value


@frozen
class Create:
    """
    A request to create a tree item, such as a task or project, under *parent*.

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


@frozen
class Move:
    """
    A request to move the tree item *node* under *parent*, or under TRASH to archive it.

    *position* is a fractional index that orders it among its siblings.
    """

    node: WorknodeId
    parent: WorknodeId
    position: bytes = b""


@frozen
class SetRegister:
    """
    A request to set a tree item's last-writer-wins field. None unsets it.

    *at_ms* backdates the write, so that a later write by another node wins in either arrival order.
    A buffered write (consistency level `local`) is never backdated.
    """

    node: WorknodeId
    ns: int
    name: str
    value: Value
    at_ms: int | None = None


@frozen
class SetMulti:
    """A request to set a multi-value field: it replaces the values seen, not concurrent ones."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class AddToSet:
    """A request to add a value to a tree item's set field. An add wins over a concurrent remove."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class RemoveFromSet:
    """A request to remove *value* from a tree item's set field. Concurrent adds survive it."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class Increment:
    """A request to add a positive or negative amount to a tree item's counter field."""

    node: WorknodeId
    ns: int
    name: str
    amount: int


@frozen
class Append:
    """A request to append a value to a tree item's append-only list field, such as comments."""

    node: WorknodeId
    ns: int
    name: str
    value: Value


@frozen
class ClaimTask:
    """
    A request to claim the task *node* for the calling agent; ignored if it already has it.

    *lease_ms* is how long the claim lasts without heartbeats; 0 means indefinitely. *over* is the
    operation id of an unresponsive agent's claim that this one takes over.
    """

    node: WorknodeId
    lease_ms: int
    over: int | None = None
    #: For an exclusive task, the index of the quorum certificate.
    attempt: int | None = None


@frozen
class ReleaseTask:
    """
    A request to release the calling agent's claim on the task *node*, if it has one.

    With *by_right*, a caller with the APPROVE permission releases another agent's claim.
    """

    node: WorknodeId
    by_right: bool = False


@frozen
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
