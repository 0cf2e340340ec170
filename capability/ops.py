"""
The operations in a data entry, as values. `capability.data_body` encodes them.

A cell is identified by (node, ns, name, op type). Because the type is part of the op, no schema
change can alter the effect of an entry.

Source: docs/internals/formats/log.md §Operations.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from capability.form import Value
from capability.ids import WorknodeId
from crdt.classes import frozen

__all__ = [
    "LOOSE",
    "MODE_AP",
    "MODE_CONSENSUS",
    "NS_APPROVAL",
    "NS_COMMENT",
    "NS_CONFIG",
    "NS_PLAIN",
    "NS_PLAN",
    "NS_SELF",
    "NS_WORK",
    "OP_ADD",
    "OP_APPEND",
    "OP_ATTEST",
    "OP_CLAIM",
    "OP_CREATE",
    "OP_EMIT",
    "OP_INCREMENT",
    "OP_MOVE",
    "OP_MULTI_VALUE",
    "OP_REGISTER",
    "OP_RELEASE",
    "OP_REMOVE",
    "OP_RESULT",
    "STRICT",
    "TASK_OPS",
    "Append",
    "Claim",
    "Create",
    "EmitEvent",
    "Increment",
    "Move",
    "MultiValue",
    "Op",
    "Payload",
    "Register",
    "Release",
    "Reserved",
    "Result",
    "SetAdd",
    "SetRemove",
    "WireDot",
]

OP_CREATE: Final = 1
OP_MOVE: Final = 2
OP_REGISTER: Final = 3
OP_MULTI_VALUE: Final = 4
OP_ADD: Final = 5
OP_REMOVE: Final = 6
OP_INCREMENT: Final = 7
OP_APPEND: Final = 8
OP_CLAIM: Final = 9
OP_RELEASE: Final = 10
OP_RESULT: Final = 11
OP_EMIT: Final = 12
OP_ATTEST: Final = 13

#: Ops that keep the time at which they were made. The others get their timestamp at signing.
LOOSE: Final = frozenset({OP_REGISTER, OP_MULTI_VALUE, OP_ADD, OP_REMOVE, OP_INCREMENT, OP_APPEND})
STRICT: Final = frozenset({OP_CREATE, OP_MOVE, OP_CLAIM, OP_RELEASE, OP_RESULT, OP_ATTEST})

#: Ops that change a task's state.
TASK_OPS: Final = frozenset({OP_CLAIM, OP_RELEASE, OP_RESULT})

#: Namespaces; each requires its own permission.
NS_PLAIN: Final = 0
NS_WORK: Final = 1
NS_COMMENT: Final = 2
NS_PLAN: Final = 3
NS_APPROVAL: Final = 4
NS_SELF: Final = 5
NS_CONFIG: Final = 6

#: How claims on a Worknode are decided: by each node locally, or by a consensus group.
MODE_AP: Final = 0
MODE_CONSENSUS: Final = 1

#: [r, index]: r > 0 the entry refs[r − 1], r ≤ 0 the author's own entry seq + r.
WireDot: TypeAlias = tuple[int, int]


@frozen
class Create:
    """
    An operation that creates a tree item, such as a task, under *parent*.

    The item's id is a hash of *parent*, *key_class* and *key*. *key* tells it from its siblings:
    either the author's public key and a nonce, or a name that any node may use, as *key_class*
    says.
    """

    parent: WorknodeId
    key_class: int
    key: bytes
    kind: str
    schema: int
    mode: int
    pos: bytes


@frozen
class Move:
    """
    An operation that moves a tree item to position *pos* under *parent*.

    Moving an item under the special trash parent archives it.
    """

    parent: WorknodeId
    pos: bytes


@frozen
class Register:
    """An operation that sets a last-writer-wins field of a tree item."""

    ns: int
    name: str
    value: Value


@frozen
class MultiValue:
    """
    An operation that sets a field that keeps all concurrently written values.

    *kills* identifies the earlier writes that it replaces.
    """

    ns: int
    name: str
    value: Value
    kills: tuple[WireDot, ...]


@frozen
class SetAdd:
    """
    An operation that adds *value* to an observed-remove set.

    *kills* identifies the earlier additions that the author saw and that this one replaces.
    """

    ns: int
    name: str
    value: Value
    kills: tuple[WireDot, ...]


@frozen
class SetRemove:
    """
    An operation that removes a value from an observed-remove set.

    *kills* identifies the additions to undo. Additions that the author has not seen survive.
    """

    ns: int
    name: str
    kills: tuple[WireDot, ...]


@frozen
class Increment:
    """An operation that adds *amount*, positive or negative, to a counter field."""

    ns: int
    name: str
    amount: int


@frozen
class Append:
    """An operation that appends *value* to an append-only list field, such as comments."""

    ns: int
    name: str
    value: Value


@frozen
class EmitEvent:
    """An operation that publishes an application event without changing any field."""

    type: str
    value: Value


@frozen
class Claim:
    """
    An operation that claims a task for the writing agent, as attempt number *attempt*.

    After *lease_ms* without a heartbeat the task is offered to others; 0 means never.
    """

    attempt: int
    lease_ms: int


@frozen
class Release:
    """An operation that gives up claims on a task. *kills* identifies the claim operations."""

    kills: tuple[WireDot, ...]


@frozen
class Result:
    """An operation that records whether an attempt at a task succeeded, with an optional result."""

    attempt: int
    ok: bool
    value: Value


@frozen
class Reserved:
    """
    A placeholder for an operation type that is reserved for later releases and has no effect.

    The only such type is `attest`, whose two *fields* are an integer verdict and a value.
    """

    code: int
    fields: tuple[Value, ...]


Payload: TypeAlias = (
    Create
    | Move
    | Register
    | MultiValue
    | SetAdd
    | SetRemove
    | Increment
    | Append
    | EmitEvent
    | Claim
    | Release
    | Result
    | Reserved
)


@frozen
class Op:
    """
    One validated operation of a log entry: a single change to the tree item *node*.

    References to other operations are still relative to the entry. The operation's timestamp is the
    entry's minus *age*; if that is negative, the operation has no effect.
    """

    code: int
    age: int
    node: WorknodeId
    cites: tuple[WireDot, ...]
    payload: Payload
