"""How each rung of the workers' ladders has done on a project's recent tasks."""

from __future__ import annotations

from functools import cache
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from mesh.core.tariffs import Tariff
from mesh.features.agents.prices import estimate_micros, rates_of
from mesh.features.agents.usage import MICROS_PER_USD, Reported, Run, runs_of
from mesh.features.index.items import State
from mesh.features.index.service import index_for
from mesh.operations.args import WorkerRungsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import FAILED, TaskState, is_ok

#: The tasks that count as recent. With more, a model that has improved is noticed later. A guess.
RECENT_MAX: Final = 100
#: They are sought among this many of an agent's latest, and those among the mesh's. Guesses.
_OF_AGENT_MAX: Final = 2_000
_OF_MESH_MAX: Final = 20_000
#: `facts` has the name of each run's agent.
_LATEST: Final = f"""
    SELECT id, place, facts FROM (
        SELECT id, coalesce(scope, parent) AS place, facts, ended_ms FROM unheld
        WHERE state > {State.OTHER} AND +state >= {State.DONE}
        ORDER BY ended_ms DESC LIMIT {_OF_MESH_MAX}
    ) WHERE instr(facts, CAST(? AS BLOB)) ORDER BY ended_ms DESC LIMIT {_OF_AGENT_MAX}
"""  # noqa: S608 - constants only


class RungRecord(TypedDict):
    """
    The runs on one rung whose cost is known.

    `runs` counts those that have landed or used an attempt. `cost_usd` includes the others, such as
    a run that has asked a question.
    """

    runs: int
    landed: int
    cost_usd: float


async def records(context: Context, args: WorkerRungsArgs) -> dict[str, RungRecord]:
    """Return the records by the keys of their rungs. Cost: O(`RECENT_MAX`) reads of a task."""
    found: dict[str, RungRecord] = {}
    slices = query_slices(context.node)
    for task in await _recent(context, args["node"], args["agent"]):
        replica = context.node.replica
        state = replica.store.task_state(task)
        for run in runs_of(replica, task):
            rung = run.reported.rung
            if rung is None or (micros := await _cost_micros(run.reported)) is None:
                continue
            record = found.setdefault(rung["key"], {"runs": 0, "landed": 0, "cost_usd": 0})
            record["cost_usd"] += micros / MICROS_PER_USD
            record["runs"] += _has_verdict(state, run)
            record["landed"] += run.result is not None and is_ok(run.result)
        await slices.next()
        await context.node.settled()
    return found


def _has_verdict(state: TaskState, run: Run) -> bool:
    return run.result is not None or state.outcomes.get(run.claim.at) == FAILED


async def _recent(context: Context, task: str, agent: str) -> list[WorknodeId]:
    """Return the latest ended tasks of *agent* in the project of *task*; none during a rebuild."""
    if (index := await index_for(context)) is None:
        return []
    store = context.node.replica.store
    own = _project_of(store, resolve(context.node.replica, task))
    is_in_project = cache(lambda place: _project_of(store, place) == own)
    recent = []
    for other, place, facts in index.rows(_LATEST, agent):
        if is_in_project(place) and not index.facts(facts).is_check and context.can_see(other):
            recent.append(other)
            if len(recent) == RECENT_MAX:
                break
    return recent


def _project_of(store: Store, item: WorknodeId) -> WorknodeId:
    return next((it for it in lineage(store, item) if kind_of(store, it) == "project"), store.root)


async def _cost_micros(usage: Reported) -> int | None:
    """A budget charges an unknown model as a leading one, which would say nothing about a rung."""
    if usage.estimate_micros is None and usage.cost_micros is not None:
        return usage.cost_micros
    if not usage.model or not await trio.to_thread.run_sync(rates_of, Tariff(usage.model)):
        return usage.cost_micros
    return usage.estimate_micros or await estimate_micros(usage, None)
