"""What in a mesh's data calls for a step of the upgrade. Each method names what it has found."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import UsageError
from mesh.features.agents.principals import display_name
from mesh.features.budgets.spending import Budget, budget_of, tenant_budget_of
from mesh.features.index.items import State
from mesh.features.index.service import Index
from mesh.features.reporting.problems.drifting_goals import deviating_goals
from mesh.operations.context import Context
from mesh.operations.specs.memory import TOOLS
from mesh.replica.rights import reads_all
from mesh.replica.transient import current_members
from mesh.triggers.cron import ignores_zone
from mesh.triggers.trigger import Trigger, read_trigger
from mesh.worknode.lookup.names import path_of
from mesh.worknode.system.node_profile import is_restricted

#: The latest runs, and ended tasks, that tell which features a mesh uses. A guess.
RECENT_MAX: Final = 2_000
_CHILDREN: Final = f"""
    SELECT DISTINCT scope FROM (
        SELECT scope, payer FROM spent ORDER BY at_ms DESC LIMIT {RECENT_MAX}
    ) WHERE payer IS NOT NULL AND scope IS NOT NULL
"""  # noqa: S608 - constants only
_ENDED: Final = f"""
    SELECT has_target, facts FROM unheld WHERE state > {State.OTHER}
    ORDER BY ended_ms DESC LIMIT {RECENT_MAX}
"""  # noqa: S608 - constants only


class Evidence:
    """It caches what it reads, so make one for each call. Cost: O(open items + `RECENT_MAX`)."""

    def __init__(self, context: Context, index: Index) -> None:
        self._context = context
        self._node = context.node
        self._replica = context.node.replica
        self._index = index

    def members_of_subtrees(self) -> list[str]:
        """Those that were invited with `--under`, and read everything."""
        replica = self._replica
        now_ms = self._node.now().wall_ms
        return [
            display_name(self._context, key)
            for key in current_members(replica, self._node.peer_names())
            if is_restricted(replica.store, key) and reads_all(replica, key, now_ms)
        ]

    def budgets(self) -> list[str]:
        return self._budgeted(lambda _: True)

    def hard_budgets(self) -> list[str]:
        return self._budgeted(lambda it: it.is_hard and bool(it.cost_micros or it.tokens))

    def limits_without_children(self) -> list[str]:
        return self._budgeted(lambda it: bool(it.per_task_micros) and not it.counts_children)

    def places_of_children(self) -> list[str]:
        return self._paths(place for (place,) in self._index.rows(_CHILDREN))

    def goals_off_plan(self) -> list[str]:
        return self._paths(deviating_goals(self._context))

    def own_stages(self) -> list[str]:
        store = self._replica.store
        items = store.unfinished()
        return self._paths(it for it in items if store.value(it, NS_PLAIN, "stage") is not None)

    def intervals_with_zones(self) -> list[str]:
        return self._paths(it.node for it in self._triggers if _has_needless_zone(it))

    def emergencies_without_rungs(self) -> list[str]:
        return self._paths(it.node for it in self._triggers if _lacks_rung(it))

    def coding_agents(self) -> list[str]:
        return self._runs_of(*TOOLS, "custom")

    def claude_or_codex(self) -> list[str]:
        return self._runs_of("claude", "codex")

    def codex(self) -> list[str]:
        return self._runs_of("codex")

    def landing(self) -> list[str]:
        has_target = any(has_target for has_target, _ in self._index.rows(_ENDED))
        return ["tasks that land in git"] if has_target else []

    @cached_property
    def _triggers(self) -> list[Trigger]:
        items = self._replica.store.unfinished()
        return list(filter(None, (read_trigger(self._replica, it, is_any=True) for it in items)))

    @cached_property
    def _programs(self) -> set[str | None]:
        facts = (self._index.facts(data) for _, data in self._index.rows(_ENDED))
        return {run.program for it in facts for run in it.runs}

    def _runs_of(self, *agents: str) -> list[str]:
        return [f"runs of {name}" for name in agents if name in self._programs]

    def _budgeted(self, is_wanted: Callable[[Budget], bool]) -> list[str]:
        store = self._replica.store
        tasks = self._node.tasks
        budgets = [(it, budget_of(store, it)) for it in tasks.settings.budgeted()]
        budgets += [(it, tenant_budget_of(store, it)) for it in tasks.containers.with_tenants()]
        return self._paths(item for item, budget in budgets if budget and is_wanted(budget))

    def _paths(self, items: Iterable[WorknodeId]) -> list[str]:
        present = filter(self._replica.store.is_in_tree, items)
        return sorted({path_of(self._replica, it) for it in present if self._context.can_see(it)})


def _has_needless_zone(trigger: Trigger) -> bool:
    """Only a program's schedule counts, since the command stores the local zone with any."""
    with suppress(UsageError):  # Any member may have edited the schedule.
        is_stated = trigger.type == "cron" and trigger.owner is None
        return is_stated and ignores_zone(trigger.schedule, trigger.zone)
    return False


def _lacks_rung(trigger: Trigger) -> bool:
    """Whether it creates the emergency task of the template `deadlines`, as 0.12.0 stored that."""
    match trigger.action:
        case {"create": {"fields": {"skills": "emergency", **fields}}}:
            return trigger.type == "deadline" and "rung" not in fields
    return False
