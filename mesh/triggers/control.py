"""
The seam for what happens by itself: a controller says what is to be written now.

It reads what a node sees and the time, and neither writes nor waits; a node runs it, and so does
the simulator. Every node runs the same ones, also where it is cut off: what they write has keys and
stamps that follow from the cause, so that to do it twice is to do it once. `turn_ms` sees to it
that mostly one of them does it, and the next one only if that is gone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from capability.ids import NodeKey, WorknodeId, digest
from crdt.classes import frozen
from mesh.core.errors import DamagedRecord, MeshError
from mesh.core.inputs import Now
from mesh.core.writes import Write
from mesh.worknode.reading import Readable

#: How much later each further node acts: an entry has gone everywhere by then.
TURN_MS: Final = 5_000
_ORDER: Final = b"worknode-mesh controller order"


@frozen
class View:
    """What a controller sees: the replica, and the nodes that are alive, this one among them."""

    replica: Readable
    live: Callable[[], Sequence[NodeKey]]


@frozen
class Program:
    """A process: what it is called, its words, and how long it may take; 0: as long as it likes."""

    name: str
    command: tuple[str, ...]
    time_s: int = 0


@frozen
class Act:
    """
    Writes of which all are made or none, and why.

    Attributes:
        by: The Worknode that asks for it, such as a trigger.
        place: Where something is created.
        writes: What to write. None if *problem* says why it cannot be done.
        program: What is to be started on this machine.
        call: What people are to be told besides, by mail or however this node reaches them.
    """

    by: WorknodeId
    place: WorknodeId
    writes: tuple[Write, ...]
    problem: str = ""
    program: Program | None = None
    call: str = ""


class Controller(Protocol):
    """One kind of thing that happens by itself, in one store."""

    @property
    def deadline_ms(self) -> int | None:
        """When it is to be asked again though nothing has changed, by the wall clock."""

    def decide(self, view: View, now: Now) -> list[Act]:
        """What is to be done now. What is not done is said again later."""


def said_of(error: Exception) -> str:
    """
    Why something cannot be done, for the log.

    Raises:
        DamagedRecord: It was this: the store is at fault, and not what somebody has written.
    """
    if isinstance(error, DamagedRecord):
        raise error
    if isinstance(error, MeshError):
        return f"{error.message}; {error.hint}".strip("; ")
    return f"it cannot be read: {type(error).__name__}: {error}"


def turn_ms(view: View, cause: bytes) -> int:
    """How much later than its time this node does what *cause* asks for. Cost: O(live nodes)."""
    me = view.replica.author
    mine = digest(_ORDER, me + cause)
    return TURN_MS * sum(digest(_ORDER, one + cause) < mine for one in view.live() if one != me)
