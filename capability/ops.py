"""
The operations in a data entry, as values. `capability.data_body` encodes them.

A cell is identified by (node, ns, name, op type). Because the type is part of the op, no schema
change can alter the effect of an entry.

Source: docs/development/formats/log.md §Operations.
"""

from __future__ import annotations

from typing import Final

from capability.form import Value
from capability.ids import WorknodeId
from crdt.classes import statically_frozen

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
    "REMOVING",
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
    "Removal",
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

#: *Loose* ops keep the time at which they were made. The others get their timestamp at signing.
LOOSE: Final = frozenset({OP_REGISTER, OP_MULTI_VALUE, OP_ADD, OP_REMOVE, OP_INCREMENT, OP_APPEND})
STRICT: Final = frozenset({OP_CREATE, OP_MOVE, OP_CLAIM, OP_RELEASE, OP_RESULT, OP_ATTEST})

#: Ops that change a task's state.
TASK_OPS: Final = frozenset({OP_CLAIM, OP_RELEASE, OP_RESULT})

#: Ops whose last field, `kills`, lists the dots that they remove. Their payload is a `Removal`.
REMOVING: Final = frozenset({OP_MULTI_VALUE, OP_ADD, OP_REMOVE, OP_RELEASE})

#: Namespaces; each requires its own permission.
NS_PLAIN: Final = 0
NS_WORK: Final = 1
NS_COMMENT: Final = 2
NS_PLAN: Final = 3
NS_APPROVAL: Final = 4
NS_SELF: Final = 5
NS_CONFIG: Final = 6

#: How claims on an item are decided: by each node locally, or by a consensus group.
MODE_AP: Final = 0
MODE_CONSENSUS: Final = 1

#: An operation's id as [r, index]. If r > 0, its entry is refs[r − 1]. Otherwise its entry is in
#: the same lane, at this entry's seq + r.
type WireDot = tuple[int, int]


@statically_frozen
class Create:
    """Creates the op's item, whose id is the hash of *parent*, *key_class* and *key*."""

    parent: WorknodeId
    key_class: int
    key: bytes
    kind: str
    schema: int
    mode: int
    pos: bytes


@statically_frozen
class Move:
    """Moves the op's item to position *pos* under *parent*. Moving to the trash archives it."""

    parent: WorknodeId
    pos: bytes


@statically_frozen
class Register:
    """Sets a last-writer-wins field."""

    ns: int
    name: str
    value: Value


@statically_frozen
class MultiValue:
    """Sets a field that keeps all concurrent values, replacing the values *kills*."""

    ns: int
    name: str
    value: Value
    kills: tuple[WireDot, ...]


@statically_frozen
class SetAdd:
    """Adds *value* to a set, replacing *kills*, the earlier adds that the author saw."""

    ns: int
    name: str
    value: Value
    kills: tuple[WireDot, ...]


@statically_frozen
class SetRemove:
    """Removes the adds *kills* from a set. Adds that the author has not seen survive."""

    ns: int
    name: str
    kills: tuple[WireDot, ...]


@statically_frozen
class Increment:
    """An operation that adds *amount*, positive or negative, to a counter field."""

    ns: int
    name: str
    amount: int


@statically_frozen
class Append:
    """Appends *value* to an append-only list, such as comments."""

    ns: int
    name: str
    value: Value


@statically_frozen
class EmitEvent:
    """An operation that publishes an application event without changing any field."""

    type: str
    value: Value


@statically_frozen
class Claim:
    """
    An operation that claims a task for the writing agent, as attempt number *attempt*.

    After *lease_ms* without a heartbeat the task is offered to others; 0 means never.
    """

    attempt: int
    lease_ms: int


@statically_frozen
class Release:
    """Releases the claims *kills*."""

    kills: tuple[WireDot, ...]


@statically_frozen
class Result:
    """An operation that records whether an attempt at a task succeeded, with an optional result."""

    attempt: int
    ok: bool
    value: Value


@statically_frozen
class Reserved:
    """The op `attest`, whose *fields* are an integer verdict and a value. Reserved; no effect."""

    code: int
    fields: tuple[Value, ...]


Payload = (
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
#: The payloads that hold dots. Code that moves an entry in a log must translate those dots.
Removal = MultiValue | SetAdd | SetRemove | Release


@statically_frozen
class Op:
    """
    A well-formed operation on the item *node*. Its dots are still relative to the entry.

    Its timestamp is the entry's minus *age*; if that is negative, the operation has no effect.
    """

    code: int
    age: int
    node: WorknodeId
    cites: tuple[WireDot, ...]
    payload: Payload
