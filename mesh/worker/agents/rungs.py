"""
On which rung of a ladder a run is, and why.

A task starts on the rung from which a landed task is expected to cost least. That is the cost of a
run there, plus the chance that it fails times the same figure for the next rung. The figures come
from the project's recent tasks, so all its workers learn from each other, and store nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from zlib import crc32

from mesh.worker.agents.models import Choice, Models, Role, current_round, own_failures
from mesh.worker.protocols import Assignment

if TYPE_CHECKING:
    from mesh.features.coding_agents.rung_records import RungRecord

#: A rung's figures count once this many of its runs have a verdict and a cost. A guess.
RUNS_MIN: Final = 5
#: Each rung is credited with this many landed tasks, so that a streak of bad luck moves nothing. A
#: model at half the price is left only once its failures outnumber its landings by five.
_CREDITED: Final = 4
#: One in this many tasks starts lower, which keeps the figures of the lower rungs up to date.
EXPLORING_EVERY: Final = 10


class Start(NamedTuple):
    """The rung on which a task begins, from 0, and the reason for a person."""

    rung: int
    reason: str


class Rung(NamedTuple):
    """The rung of one run, from 0."""

    current: int
    start: Start

    def record(self, role: Role, choice: Choice) -> list[list[object]]:
        """Return the argument `rung` of `usage_record`, for the *choice* that runs."""
        return [
            ["number", self.current + 1],
            ["first", self.start.rung + 1],
            ["key", _key(role, choice)],
            ["reason", self.start.reason],
        ]


def rung_of(assignment: Assignment, models: Models, role: Role) -> Rung:
    """Return the rung of a run: its task's first, and one more for each attempt used."""
    attempts = assignment.client.call("show", {"node": assignment.task["id"]})["attempts"]
    start = (
        _named(assignment, models, role)
        or _earlier(attempts)
        or _from_project(assignment, models, role)
    )
    top = models.top(role)
    current = min(start.rung + own_failures(attempts), top)
    return Rung(current, Start(min(start.rung, top), start.reason))


def _named(assignment: Assignment, models: Models, role: Role) -> Start | None:
    task: Mapping[str, Any] = assignment.task
    name = task["fields"].get("rung")
    if name in (None, ""):
        return None
    if (rung := models.rung_named(role, name)) is not None:
        return Start(rung, f"the task sets rung={name!s:.60}")
    assignment.client.echo(
        f"{task['short']}: this worker has no rung {name!r:.60}, so it starts at the first; name "
        "a listed model, a number from 1, or top"
    )
    return Start(0, "the task sets a rung that this worker lacks")


def _earlier(attempts: Sequence[Mapping[str, Any]]) -> Start | None:
    """A task keeps its start, or new figures could send it back to a model on which it failed."""
    for attempt in current_round(attempts):
        if rung := attempt.get("rung"):
            return Start(rung["first"] - 1, rung["reason"])
    return Start(0, "it began without a ladder") if own_failures(attempts) else None


def _from_project(assignment: Assignment, models: Models, role: Role) -> Start:
    if role is not Role.IMPLEMENT:
        return Start(0, "work that lands nothing starts there")
    task = assignment.task["id"]
    records = assignment.client.call("worker_rungs", {"node": task, "agent": models.agent})
    keys = (_key(role, Choice(models.agent, it)) for it in models.ladder(models.agent, role))
    return learned_start([records.get(key) for key in keys], draw=crc32(task.encode()))


def _key(role: Role, choice: Choice) -> str:
    """Name a rung by the model that was asked for, since an agent may report another name."""
    return f"{role} {choice}"[:200]


def learned_start(records: Sequence[RungRecord | None], *, draw: int) -> Start:
    """Choose among the rungs that have these *records*. *draw* is the task's random number."""
    costs = _expected_costs(records)
    if len(costs) < 2:
        return Start(0, "too few recent runs with a cost to compare the rungs")
    best = costs.index(min(costs))
    figures = ", ".join(f"${cost:,.2f} from rung {n}" for n, cost in enumerate(costs, 1))
    reason = f"by recent tasks, a landed one costs {figures:.300}"
    draw, remainder = divmod(draw, EXPLORING_EVERY)
    if best and not remainder:
        return Start(draw % best, f"one task in {EXPLORING_EVERY} tries a lower rung; {reason}")
    return Start(best, reason)


def _expected_costs(records: Sequence[RungRecord | None]) -> list[float]:
    """Return the cost of a landed task from each rung, up to the first with too few runs."""
    known = takewhile(lambda it: it is not None and it["runs"] >= RUNS_MIN, records)
    costs: list[float] = []
    for record in reversed(list(filter(None, known))):
        run_usd = record["cost_usd"] / record["runs"]
        chance = (record["landed"] + _CREDITED) / (record["runs"] + _CREDITED)
        # On the last rung, a task is repeated until it lands.
        costs.insert(0, run_usd + (1 - chance) * costs[0] if costs else run_usd / chance)
    return costs
