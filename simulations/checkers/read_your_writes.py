"""
Read your writes: a host shows a session's write as soon as it acknowledges it.

At rest, all hosts could agree on a wrong state in which a removal had no effect or an older value
hides a newer one. This checker compares each reply with the views at that moment.

Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define

from capability.ids import WorknodeId
from crdt.cells import MULTI, SET
from crdt.codec import encode
from mesh.core.effects import Reply
from mesh.core.inputs import Submit
from mesh.core.writes import (
    AddToSet,
    ClaimTask,
    Create,
    FinishTask,
    Move,
    ReleaseTask,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.replica.write.writer import Submitted
from mesh.worknode.lookup import reading
from mesh.worknode.state.store import STATUS
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

#: The target of a write, which a later write in the same batch replaces.
type _Target = tuple[object, ...]


@define(eq=False)
class ReadYourWrites(Checker):
    """
    Checks that a host's own writes are visible on it as soon as it acknowledges them.

    Only batches that consist of local writes are checked, so no peer can have interfered.
    """

    NAME: ClassVar[str] = "read your writes"

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        if not inputs or not host.is_honest:
            return
        if any(type(item) is not Submit for item in inputs):
            return
        done = {
            effect.request: effect.value
            for effect in effects
            if type(effect) is Reply and isinstance(effect.value, Submitted)
        }
        for node in (node for result in done.values() for node in result.created):
            self.checks += 1
            if not _is_listed(host, node):
                self.fail(host, f"cannot read item {node.hex()[:8]}, which it has just created")
        last: dict[_Target, Write] = {}
        for item in inputs:
            if type(item) is Submit and item.request in done:
                last.update((_target(write), write) for write in item.writes)
        for write in last.values():
            self.checks += 1
            if not _shows(host, write):
                self.fail(host, f"reads do not reflect its own acknowledged write {write}")


def _target(write: Write) -> _Target:
    match write:
        case Create():
            return (write,)
        case Move(node=node):
            return (Move, node)
        case AddToSet(node, ns, name, value) | RemoveFromSet(node, ns, name, value):
            return (AddToSet, node, ns, name, encode(value))
        case ClaimTask(node=node) | ReleaseTask(node=node) | FinishTask(node=node):
            return (ClaimTask, node)
        case SetRegister(node=node, ns=ns, name=name) if (ns, name) == STATUS:
            return (ClaimTask, node)
        case _:
            return (type(write), write.node, write.ns, write.name)


def _is_listed(host: Host, node: WorknodeId) -> bool:
    """Whether an item exists and is listed under its parent."""
    store = host.running.replica.store
    parent = store.parent(node)
    return store.exists(node) and parent is not None and node in store.siblings(parent)


def _shows(host: Host, write: Write) -> bool:
    """
    Whether reading from *host* reflects *write*.

    Counter increments, list appends and task operations always pass; other checkers cover them.
    """
    replica = host.running.replica
    match write:
        case Move(node=node, parent=parent):
            return replica.store.parent(node) == parent
        case SetRegister(node, ns, name, value):
            return encode(reading.register(replica, node, ns, name)) == encode(value)
        case SetMulti(node, ns, name, value):
            return list(_members(host, write, MULTI)) == [encode(value)]
        case AddToSet(value=value):
            return encode(value) in _members(host, write, SET)
        case RemoveFromSet(value=value):
            return encode(value) not in _members(host, write, SET)
        case _:
            return True


def _members(host: Host, write: SetMulti | AddToSet | RemoveFromSet, kind: int) -> Iterator[bytes]:
    found = reading.members(host.running.replica, write.node, write.ns, write.name, kind)
    return map(encode, found)
