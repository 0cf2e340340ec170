"""
How a budget is stored, so that an edit of a hard one wins only over the settings that it names.

`_budget` has the whole budget, and `_hard_budget` marks it as hard. An edit of a hard budget also
writes one register for each setting that it names. Those registers override `_budget`, unless a
soft budget, or an edit of 0.5.0 or earlier, has written that last.

For example, Ben lowers the cost from $200 to $20, and Ana later changes the runs while offline. Her
`_budget` still says $200, but the last write of the cost's own register is Ben's.

The budget that a swarm gives each of its tenants is one register, and the last edit wins as a
whole.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAN
from crdt.hlc import milliseconds
from mesh.core.writes import SetRegister, Write
from mesh.worknode.backlog.task import BUDGET, HARD_BUDGET
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.tenants import TENANT_BUDGET, stored_value
from mesh.worknode.syntax.text import from_json

UNITS: Final = ("runs", "tokens", "cost_micros")
PERIOD: Final = "period_s"
#: The key in `_budget` which says that the settings' own registers count.
_BY_SETTING: Final = "by_setting"
#: This limit has only its own register, and is not in `_budget`.
_PER_TASK: Final = "per_task_micros"
#: Says that the limit counts a task's children. It is written with the limit, and 0.12.0 did not.
_WITH_CHILDREN: Final = "per_task_with_children"

#: The period and the limits. None is all time, or no limit.
type Settings = Mapping[str, int | None]


class TenantSettings(NamedTuple):
    """The budget of each tenant that has none of its own."""

    settings: Settings
    is_hard: bool
    per_task_micros: int
    counts_children: bool


def tenant_settings_of(store: Store, swarm: WorknodeId) -> TenantSettings | None:
    if not isinstance(whole := stored_value(store, swarm, TENANT_BUDGET), dict):
        return None
    settings = {name: _number(whole.get(name)) for name in (PERIOD, *UNITS)}
    per_task = _number(whole.get(_PER_TASK)) or 0
    counts_children = whole.get(_WITH_CHILDREN) is True
    return TenantSettings(settings, whole.get("hard") is True, per_task, counts_children)


def tenant_write(swarm: WorknodeId, budget: TenantSettings | None) -> Write:
    whole = budget and {
        **budget.settings,
        "hard": budget.is_hard,
        _PER_TASK: budget.per_task_micros,
        _WITH_CHILDREN: budget.counts_children,
    }
    return SetRegister(swarm, *TENANT_BUDGET, from_json(whole))


def settings_of(store: Store, item: WorknodeId) -> Settings | None:
    """Return the budget that is set on *item* itself, ignoring malformed values."""
    if (shown := _shown(store, item)) is None:
        return None
    if stored_value(store, item, BUDGET).get(_BY_SETTING) is not True:
        return shown
    return {**shown, **_own_registers(store, item)}


def is_marked_hard(store: Store, item: WorknodeId) -> bool:
    return isinstance(stored_value(store, item, HARD_BUDGET), dict)


def per_task_micros(store: Store, item: WorknodeId) -> int:
    """Return what one task may cost below the hard budget of *item*; 0 for no limit."""
    return _number(stored_value(store, item, _register(_PER_TASK))) or 0


def counts_children(store: Store, item: WorknodeId) -> bool:
    """Whether that limit is for a task with its children, and not for each of them alone."""
    return stored_value(store, item, _register(_WITH_CHILDREN)) is True


def per_task_writes(store: Store, item: WorknodeId, micros: int | None) -> list[Write]:
    """Return the writes that set that limit. None keeps it, unless its budget was removed."""
    if micros is not None:
        mark = SetRegister(item, *_register(_WITH_CHILDREN), True)
        return [SetRegister(item, *_register(_PER_TASK), micros), mark]
    if per_task_micros(store, item) and not (_shown(store, item) and is_marked_hard(store, item)):
        return [SetRegister(item, *_register(_PER_TASK), None)]
    return []


def soft_writes(store: Store, item: WorknodeId, settings: Settings) -> list[Write]:
    """Return the writes of a soft budget, which replaces all settings."""
    unmarked = [SetRegister(item, *HARD_BUDGET, None)] if is_marked_hard(store, item) else []
    return [SetRegister(item, *BUDGET, from_json(settings)), *unmarked]


def edit_writes(store: Store, item: WorknodeId, kept: Settings, named: Settings) -> list[Write]:
    """Return the writes that change the *named* settings of a hard budget."""
    writes = _shown_writes(item, {**kept, **named, _BY_SETTING: True})
    writes += [SetRegister(item, *_register(name), value) for name, value in named.items()]
    for name, value in _own_registers(store, item).items():
        if name not in named and value != kept[name]:
            # A removal or an edit of 0.5.0 or earlier has outdated this register.
            writes.append(SetRegister(item, *_register(name), kept[name], _next_ms(store, item)))
    return writes


def removal_writes(store: Store, item: WorknodeId) -> list[Write]:
    registers = (BUDGET, HARD_BUDGET) if is_marked_hard(store, item) else (BUDGET,)
    return [SetRegister(item, *register, None) for register in registers]


def _shown(store: Store, item: WorknodeId) -> Settings | None:
    """Return the budget as `_budget` and `_hard_budget` alone give it."""
    whole = stored_value(store, item, BUDGET)
    mark = stored_value(store, item, HARD_BUDGET)
    if not isinstance(whole, dict):
        return None
    settings = {name: _number(whole.get(name)) for name in (PERIOD, *UNITS)}
    for unit in UNITS:
        if settings[unit] is None and isinstance(mark, dict):
            settings[unit] = _number(mark.get(unit))
    return settings


def _shown_writes(item: WorknodeId, whole: Settings, at_ms: int | None = None) -> list[Write]:
    limits = {unit: whole[unit] for unit in UNITS if whole[unit] is not None}
    return [
        SetRegister(item, *BUDGET, from_json(whole), at_ms),
        SetRegister(item, *HARD_BUDGET, from_json(limits), at_ms),
    ]


def _own_registers(store: Store, item: WorknodeId) -> Settings:
    cells = {name: store.register(item, *_register(name)) for name in (PERIOD, *UNITS)}
    return {name: _number(it.value) for name, it in cells.items() if it is not None}


def _next_ms(store: Store, item: WorknodeId) -> int | None:
    """Date a repair right after the write that it follows from, so that it undoes no later edit."""
    cell = store.register(item, *BUDGET)
    return milliseconds(cell.hlc) + 1 if cell is not None else None


def _register(setting: str) -> tuple[int, str]:
    return NS_PLAN, f"_budget:{setting}"


def _number(value: object) -> int | None:
    return value if type(value) is int and value >= 0 else None
