"""
The controller interface: a controller returns the writes that are due now.

It reads the replica and the time, and never writes or waits itself, so both a node and the
simulator can run it. Every node runs the same controllers, even when partitioned. Their writes are
idempotent, because keys and timestamps are derived from the cause. `stagger_ms` orders the nodes,
so that usually one acts and the next only if it has failed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from capability.ids import NodeKey, WorknodeId, digest
from crdt.classes import frozen
from mesh.core.errors import DamagedRecord, MeshError
from mesh.core.inputs import Now
from mesh.core.ports import MayRead
from mesh.core.writes import Write
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.lookup.reading import Readable

#: The delay between the turns of two nodes, long enough for an entry to reach every node.
STAGGER_MS: Final = 5_000
_ORDER: Final = b"worknode-mesh controller order"


@frozen
class View:
    """What an automation controller reads: the replica, its backlog, and the live nodes."""

    replica: Readable
    backlog: Backlog
    #: Includes this node.
    live: Callable[[], Sequence[NodeKey]]
    #: None in a mesh that restricts nobody.
    may_read: MayRead | None = None


@frozen
class Program:
    """An OS process for a trigger to start: name, command line and time limit (0 for none)."""

    name: str
    command: tuple[str, ...]
    time_s: int = 0


@frozen
class Action:
    """
    One step that a trigger or escalation asks the node to carry out, such as atomic writes.

    Attributes:
        by: The item that requests it, such as a trigger.
        place: The parent of the item to create.
        writes: The writes; none if *problem* explains why the step cannot be done.
        program: A process to start on this machine.
        call: A notification to send through this node's channels, such as mail.
    """

    by: WorknodeId
    place: WorknodeId
    writes: tuple[Write, ...]
    problem: str = ""
    program: Program | None = None
    call: str = ""


class Controller(Protocol):
    """An automation, such as triggers, that reads the replica and returns the actions due."""

    @property
    def deadline_ms(self) -> int | None:
        """When this automation must next run even if nothing changes, in wall-clock ms."""

    def decide(self, view: View, now: Now) -> list[Action]:
        """
        Return the automated actions that are due now.

        Any that the caller does not carry out are returned again later.
        """


def describe_error(error: Exception) -> str:
    """
    Describe, for the log, an error in evaluating a trigger or escalation.

    Raises:
        DamagedRecord: *error* is re-raised if it has this type, because the local storage is then
            at fault rather than the trigger.
    """
    if isinstance(error, DamagedRecord):
        raise error
    if isinstance(error, MeshError):
        return f"{error.message}; {error.hint}".strip("; ")
    return f"its stored data cannot be read: {type(error).__name__}: {error}"


def stagger_ms(view: View, item: WorknodeId, cause: bytes) -> int:
    """
    Return how long this node waits before running an automated action of *item* that is due.

    Each live node that may read *item* gets a different delay for the same *cause*, so usually only
    the first one acts. Restricted members come last, since they may not see all that it concerns.
    """
    may_read = view.may_read

    def rank(node: NodeKey) -> tuple[bool, bytes]:
        is_restricted = may_read is not None and not may_read(node, view.replica.store.root)
        return is_restricted, digest(_ORDER, node + cause)

    mine = rank(view.replica.author)
    ahead = (node for node in view.live() if rank(node) < mine)
    return STAGGER_MS * sum(may_read is None or may_read(node, item) for node in ahead)
