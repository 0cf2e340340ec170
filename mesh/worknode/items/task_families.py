"""
A task's *family*: the task with its parts, the children of its `run` and `map`, and their hooks.

A child cannot lie below its caller, since subtasks block their task, and share keys and locks only
with their siblings. So it names its *callers*, and whatever covers those covers the child too,
wherever it lies. A child without a key of the program's own has one caller. The first caller of a
keyed child has created it, and any other has found it by that key.

Two rules follow from the callers:

- A child's cost is *charged* to its first caller and to the items above that, as is a hook's.
- An item *holds* a child back only if it covers all its callers. It never holds back a hook, which
  must run although its task has been stopped.

A handler's own swarm is left out of both, since its limits are for that handler alone.

A submitted task is no child, but stays under the limits of its maker's project. If a key or a
handler's swarm takes it out of that project, it names the project as its caller.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, SET, CellKey, DotCell, RegisterCell
from mesh.core.step_keys import BESIDE_SUFFIX, CHILD_KEY
from mesh.core.writes import AddToSet, SetRegister, Write
from mesh.worknode.items import declared
from mesh.worknode.lifecycle.delivery import LAND
from mesh.worknode.lifecycle.gates import Gate, gates_over, lineage
from mesh.worknode.resumption import made_tasks
from mesh.worknode.resumption.parts import address_of, part_of
from mesh.worknode.state.inheritance import Derive, per_parent
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.tenants import tenant_of
from mesh.worknode.syntax.text import id_bytes, id_text

#: On a keyed child: the addresses of its callers, as text, or `_ANYONE`.
_CALLERS: Final[CellKey] = (NS_PLAIN, "_callers", SET)
#: Stands for a caller that is no task, and for all those after `CALLERS_MAX`.
_ANYONE: Final = ""
#: A guess. Each caller costs a walk whenever the child's limits are read.
CALLERS_MAX: Final = 8
_CHILD_KEY: Final = CHILD_KEY.encode()
#: An item without any of these cells is neither a child nor a hook.
_LINKS: Final = frozenset({_CALLERS, made_tasks.MAKER_CELL, declared.HOOK_CELL})
_OF_HANDLER: Final[CellKey] = (NS_PLAIN, "_of_handler", REGISTER)

#: Thousands of children name one maker, and each is asked for it many times.
_id_of: Final = lru_cache(maxsize=1_024)(id_bytes)

#: Whether a caller has ended, and has a hook that waits for its children.
type IsSpared = Callable[[WorknodeId], bool]


# -- links --------------------------------------------------------------------------------------


def _stored_callers(store: Store, task: WorknodeId) -> list[str]:
    cell = store.cell(task, _CALLERS)
    added = cell.dots.values() if isinstance(cell, DotCell) else ()
    in_order = sorted((hlc, value) for hlc, value in added if isinstance(value, str))
    return list(dict.fromkeys(value for _, value in in_order))


def caller_writes(
    store: Store, child: WorknodeId, caller: WorknodeId | None, *, is_new: bool
) -> list[Write]:
    """
    Return the write that names a *caller* of a shared task. None stands for anyone.

    A task that was created for no such caller stays its own.
    """
    known = _stored_callers(store, child)
    if _ANYONE in known or not (known or (is_new and caller)):
        return []
    name = _ANYONE if caller is None else id_text(address_of(store, caller))
    if name in known:
        return []
    return [AddToSet(child, *_CALLERS[:2], name if len(known) < CALLERS_MAX else _ANYONE)]


@per_parent
def _address_of(store: Store, maker: WorknodeId) -> WorknodeId:
    return address_of(store, maker)


def callers_of(store: Store, task: WorknodeId) -> list[WorknodeId | None]:
    """Return the addresses of a child's callers, the first one first. None stands for anyone."""
    record = store.worknodes.get(task)
    cell = None if record is None else record.cells.get(made_tasks.MAKER_CELL)
    if isinstance(cell, RegisterCell) and isinstance(cell.value, str):
        origin = store.origins.get(task)
        if origin and origin.key.startswith(_CHILD_KEY) and (maker := _id_of(cell.value)):
            return [_address_of(store, maker)]
    return [id_bytes(name) if name else None for name in _stored_callers(store, task)]


@per_parent
def _member_from(store: Store, parent: WorknodeId) -> WorknodeId | None:
    """Return the child or hook that is *parent* or lies above it, as a part's address does."""
    for item in (parent, *store.ancestors(parent)):
        if (record := store.worknodes.get(item)) and not _LINKS.isdisjoint(record.cells):
            return item
    return None


def _member_at(store: Store, item: WorknodeId) -> WorknodeId | None:
    """Like `_member_from`, for an item that is not worth a place in the cache."""
    if (record := store.worknodes.get(item)) and not _LINKS.isdisjoint(record.cells):
        return item
    return None if (parent := store.parent(item)) is None else _member_from(store, parent)


def payer_of(store: Store, item: WorknodeId) -> WorknodeId | None:
    """Return the task to which *item* is charged: a child's first caller, or a hook's task."""
    if (member := _member_at(store, item)) is None:
        return None
    callers = callers_of(store, member)
    return (callers and callers[0]) or declared.task_of_hook(store, member)


def with_payers(store: Store, task: WorknodeId | None) -> list[WorknodeId]:
    """Return *task*, its payer, and so on. Keys can make two tasks each other's child."""
    found: dict[WorknodeId, None] = {}
    while task is not None and task not in found:
        found[task] = None
        task = _member_from(store, task) and payer_of(store, task)
    return list(found)


def paying_tasks(store: Store, task: WorknodeId) -> list[WorknodeId]:
    """Like `with_payers`, without the project of a submitted task."""
    return [it for it in with_payers(store, task) if _is_task(store, it)]


def _is_task(store: Store, item: WorknodeId) -> bool:
    return (creation := store.creation(item)) is None or creation[1].kind in CLAIMABLE


# -- what covers a child ------------------------------------------------------------------------


def handler_swarm_writes(store: Store, swarm: WorknodeId) -> list[Write]:
    """Return the write that marks a handler's own swarm, unless it has that mark."""
    return [] if is_of_handler(store, swarm) else [SetRegister(swarm, *_OF_HANDLER[:2], True)]


def is_of_handler(store: Store, item: WorknodeId) -> bool:
    return store.value(item, *_OF_HANDLER[:2]) is True


@per_parent
def _passed_on(store: Store, caller: WorknodeId) -> list[WorknodeId]:
    """Return a caller and the items above it whose limits reach its children."""
    return [item for item in lineage(store, caller) if not is_of_handler(store, item)]


def charged_through(store: Store, payer: WorknodeId | None) -> list[WorknodeId]:
    """Return the items that count what is charged to *payer*, the nearest first."""
    return [*{it: None for task in with_payers(store, payer) for it in _passed_on(store, task)}]


def charged_items(store: Store, item: WorknodeId) -> list[WorknodeId]:
    """Return all items that count the runs of *item*: its lineage, and then those of its payers."""
    return counting_items(store, item, payer_of(store, item))


def counting_items(
    store: Store, scope: WorknodeId | None, payer: WorknodeId | None
) -> list[WorknodeId]:
    """Return the items that count a run within *scope*, which is charged to *payer*."""
    own = [] if scope is None else lineage(store, scope)
    return own if payer is None else list(dict.fromkeys([*own, *charged_through(store, payer)]))


def _sole_callers(
    store: Store, item: WorknodeId
) -> tuple[list[WorknodeId], list[WorknodeId | None]]:
    """Return the only caller of *item*, its only caller, and so on; and the callers of the last."""
    chain: dict[WorknodeId, None] = {item: None}
    while True:
        member = _member_at(store, item)
        callers = [] if member is None else callers_of(store, member)
        if len(callers) != 1 or callers[0] is None or callers[0] in chain:
            return list(chain)[1:], callers if len(callers) > 1 else []
        item = callers[0]
        chain[item] = None


def holding_items(
    store: Store, item: WorknodeId, is_spared: IsSpared | None = None
) -> list[WorknodeId]:
    """
    Return the items outside the lineage of *item* whose budgets and pauses hold it back.

    The nearest comes first. Cost: O(1) for an item that is no child, else O(its callers' depths).
    """
    callers, several = _sole_callers(store, item)
    chains = [[it, *_sole_callers(store, it)[0]] if it else [] for it in several]
    if not (callers or chains):
        return []
    # A hook waits for a shared child, which cannot be cancelled while another caller wants it.
    if is_spared and {any(map(is_spared, chain)) for chain in chains} == {True, False}:
        return []
    found = [it for caller in callers for it in _passed_on(store, caller)]
    if chains:
        first, *others = ([it for task in c for it in _passed_on(store, task)] for c in chains)
        found += (it for it in first if all(it in other for other in others))
    own = lineage(store, item)
    return [it for it in dict.fromkeys(found) if it not in own]


def limits_of_callers[Limit](
    store: Store,
    item: WorknodeId,
    own: Callable[[Store, WorknodeId], Limit | None],
    is_spared: IsSpared | None = None,
) -> list[Limit]:
    """Like `declared.limits_over`, for the `holding_items`."""
    if (payer := payer_of(store, item)) is None:
        return []
    # Most children lie beside a caller that has no limit of its own.
    limited = {it for task in with_payers(store, payer) for it in _limited_from(own)(store, task)}
    if not limited or limited.issubset(store.ancestors(item)):
        return []
    items = holding_items(store, item, is_spared)
    if items and declared.is_exempt(store, item):
        items = [it for it in items if tenant_of(store, it) is None]
    return [limit for it in items if (limit := own(store, it)) is not None]


@cache
def _limited_from(own: Callable[[Store, WorknodeId], object]) -> Derive[list[WorknodeId]]:
    @per_parent
    def limited_from(store: Store, caller: WorknodeId) -> list[WorknodeId]:
        return [item for item in _passed_on(store, caller) if own(store, item) is not None]

    return limited_from


# -- where a child lies -------------------------------------------------------------------------


def home_of(store: Store, task: WorknodeId) -> WorknodeId | None:
    """Return the parent of a task's children: its nearest container below the root, if any."""
    home = None
    for item in reversed(_passed_on(store, task)[:-1]):
        if _is_task(store, item):
            break
        home = item
    return home


def project_of(store: Store, maker: WorknodeId) -> WorknodeId | None:
    """Return the container whose limits cover what *maker* submits: its outermost caller's home."""
    return home_of(store, [maker, *_sole_callers(store, maker)[0]][-1])


def settings_place(store: Store, task: WorknodeId) -> WorknodeId | None:
    """
    Return the app or tenant of a task that a run has put into its own project; otherwise None.

    Only the gates and lifetimes from there upwards apply to it. The project's are about its
    caller: a person who reviews an article does not want to review each section as well. The key
    says so, since anyone could set a field to exempt a task from its gates. Any holder of a claim
    can choose such a key, so it counts only for a handler's task that has no code to land.
    """
    task = address_of(store, task)
    origin = store.origins.get(task) if store.value(task, *made_tasks.MAKER_CELL[:2]) else None
    if origin is None or not origin.key.endswith(BESIDE_SUFFIX.encode()):
        return None
    if not declared.handler_of(store, task) or store.value(task, NS_PLAIN, LAND):
        return None
    is_unmoved = lineage(store, task)[1] == origin.parent
    return declared.scope_of(store, origin.parent) if is_unmoved else None


def without_home(store: Store, task: WorknodeId, above: Iterable[WorknodeId]) -> list[WorknodeId]:
    """Return the items *above* a task, without those that `settings_place` passes over."""
    if (place := settings_place(store, task)) is None:
        return list(above)
    skipped = set(lineage(store, address_of(store, task))[1:]).difference(lineage(store, place))
    return [item for item in above if item not in skipped]


def gates_for(store: Store, task: WorknodeId, *, at_hlc: int | None = None) -> list[Gate]:
    """Like `gates_over`, without those of the project in which a run has put *task*."""
    if not (gates := gates_over(store, task, at_hlc=at_hlc)):
        return gates
    kept = without_home(store, task, (gate.defined_on for gate in gates))
    return [gate for gate in gates if gate.defined_on in kept]


# -- members ------------------------------------------------------------------------------------


def _charged_to(store: Store, task: WorknodeId) -> Iterator[WorknodeId]:
    """Yield the children and hooks that the runs of one task or part have made."""
    if (record := store.worknodes.get(task)) is None:
        return
    address = address_of(store, task)
    yield from made_tasks.mapped_tasks(record)
    yield from (it for it in made_tasks.awaited_tasks(record) if payer_of(store, it) == address)
    yield from declared.begun_hooks(store, task)


def parts_of(store: Store, task: WorknodeId) -> list[WorknodeId]:
    return [item for item in store.tree.family(task) if part_of(store, item) is not None]


def members_below(store: Store, tasks: Iterable[WorknodeId]) -> Iterator[WorknodeId]:
    """Yield the children and hooks of these tasks or parts, their parts and children, and so on."""
    unread = list(tasks)
    seen = set(unread)
    for task in unread:
        for child in _charged_to(store, task):
            if child not in seen and store.exists(child):
                new = [child, *parts_of(store, child)]
                seen.update(new)
                unread += new
                yield from new
