"""
The items that a task's runs have created under a key, and will look for again.

The task names each in a hidden register. A keeper prunes no item that a staying one names. The
registers of children have the era of their steps, and the `Making` that has asked for them. So a
child has another register for each other list of inputs that it was in.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, RegisterCell
from mesh.core.writes import SetRegister, Write
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_bytes, id_text, node_of, node_value

#: The era of a task until it starts afresh.
FIRST_ERA: Final = "0"
_MADE: Final = "_made:"
_MAPPED: Final = "_mapped:"
#: On a child: its maker. Only few children have it; see `mesh.worknode.tickets.counterparts`.
_MADE_BY: Final = "_made_by"
#: On every child: its maker as text, which keeps nothing from a pruning.
_MAKER: Final = "_maker"
MAKER_CELL: Final = (NS_PLAIN, _MAKER, REGISTER)
#: A task with the program's own key that a map has waited for. Others may wait for it too.
_AWAITED: Final = "_awaited:"
#: Set with the first child, so that other tasks need not be searched for any.
_HAS_MAPPED: Final = "_has_mapped"
#: The number of the attempt that is waiting for its children, and so takes no slot of its swarm.
WAITING_ATTEMPT: Final = "_waiting_attempt"


class Making(NamedTuple):
    """A step that makes children: its *place* in the handler, and a digest of its *inputs*."""

    place: str
    inputs: str


def note_writes(record: Worknode, task: WorknodeId, items: Iterable[WorknodeId]) -> list[Write]:
    """Return the writes that name *items*, whose keys are the program's own."""
    return _unwritten(record, _naming(task, _MADE, items))


def mapping_writes(
    record: Worknode, task: WorknodeId, items: Iterable[WorknodeId], era: str, making: Making | None
) -> list[Write]:
    """Return the writes that name *items* as children of `task.map`."""
    mark = SetRegister(task, NS_PLAIN, _HAS_MAPPED, True)
    return _unwritten(record, [*_naming(task, _MAPPED + _origin(era, making), items), mark])


def submission_writes(
    record: Worknode, task: WorknodeId, items: Iterable[WorknodeId], era: str, making: Making | None
) -> list[Write]:
    """Return the writes that name *items*, which a run has submitted without a key."""
    return _unwritten(record, _naming(task, _MADE + _origin(era, making), items))


def _origin(era: str, making: Making | None) -> str:
    """A caller need not name a making, and notes from before 0.12.0 have none."""
    return ":".join((era, *(making or ()), ""))


def _naming(task: WorknodeId, prefix: str, items: Iterable[WorknodeId]) -> list[SetRegister]:
    return [SetRegister(task, NS_PLAIN, prefix + id_text(it), node_value(it)) for it in items]


def _unwritten(record: Worknode, writes: list[SetRegister]) -> list[Write]:
    return [write for write in writes if (NS_PLAIN, write.name, REGISTER) not in record.cells]


def made_by_era(record: Worknode) -> dict[str, dict[WorknodeId, set[Making]]]:
    """Return all that a task's runs have created under a key, with the makings, by their era."""
    found: dict[str, dict[WorknodeId, set[Making]]] = {}
    for (_, name, _), cell in record.cells.items():
        is_note = name.startswith((_MADE, _MAPPED))
        if is_note and isinstance(cell, RegisterCell) and (item := node_of(cell.value)):
            era, *making = name.split(":")[1:-1] or [FIRST_ERA]
            makings = found.setdefault(era, {}).setdefault(item, set())
            if len(making) == len(Making._fields):
                makings.add(Making(*making))
    return found


def has_changed_making(record: Worknode) -> bool:
    """Whether runs of a task have passed different inputs at one place. Reads only names."""
    names = (name for _, name, _ in record.cells if name.startswith((_MADE, _MAPPED)))
    makings = {name.rpartition(":")[0] for name in names}
    return len(makings) > len({making.rpartition(":")[0] for making in makings})


def link_write(child: WorknodeId, maker: WorknodeId) -> Write:
    return SetRegister(child, NS_PLAIN, _MADE_BY, node_value(maker))


def linked_maker(store: Store, child: WorknodeId) -> WorknodeId | None:
    return node_of(store.value(child, NS_PLAIN, _MADE_BY))


def maker_write(child: WorknodeId, maker: WorknodeId) -> Write:
    return SetRegister(child, NS_PLAIN, _MAKER, id_text(maker))


def known_maker(store: Store, child: WorknodeId) -> WorknodeId | None:
    """Like `linked_maker`, also for a child that was made without knowing of a fresh start."""
    text = store.value(child, NS_PLAIN, _MAKER)
    maker = id_bytes(text) if isinstance(text, str) else None
    return linked_maker(store, child) or (maker if maker and store.exists(maker) else None)


def has_mapped(record: Worknode) -> bool:
    return (NS_PLAIN, _HAS_MAPPED, REGISTER) in record.cells


def mapped_tasks(record: Worknode, era: str | None = None) -> list[WorknodeId]:
    """Return the children of a task's maps; with an *era*, only those since that fresh start."""
    return _named(record, _MAPPED if era is None else f"{_MAPPED}{era}:")


def awaiting_writes(record: Worknode, task: WorknodeId, items: Iterable[WorknodeId]) -> list[Write]:
    """Return the writes that name the keyed *items* for which a map of *task* waits."""
    mark = SetRegister(task, NS_PLAIN, _HAS_MAPPED, True)
    return _unwritten(record, [*_naming(task, _AWAITED, items), mark])


def awaited_tasks(record: Worknode) -> list[WorknodeId]:
    return _named(record, _AWAITED)


def _named(record: Worknode, prefix: str) -> list[WorknodeId]:
    if not has_mapped(record):
        return []
    cells = (cell for (_, name, _), cell in record.cells.items() if name.startswith(prefix))
    children = (node_of(cell.value) for cell in cells if isinstance(cell, RegisterCell))
    return sorted(set(filter(None, children)))
