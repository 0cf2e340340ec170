"""A report's totals of the user's own tasks: by stage, by machine, and by model."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TypedDict

from crdt.classes import define, field
from mesh.core import sessions
from mesh.features.agents.claim_views import actor_name
from mesh.features.agents.registry import agent_of, session_name
from mesh.features.agents.usage import Usage, UsageSum
from mesh.features.index.items import Completion, Fate, RunFacts
from mesh.features.index.service import Index
from mesh.operations.context import Context


class Contribution(TypedDict):
    """How many tasks one person or agent finished in a report's period, and the time taken."""

    who: str
    is_agent: bool
    finished: int
    took_s: int


class ModelTotals(TypedDict):
    """
    The runs of one model in a report's period. `model` is None if the agent named none.

    Attributes:
        landed: Runs whose work is the result of a task that is done.
        failed: Those of `not_landed` that failed or were rejected. The others were interrupted.
        pending: Runs that are under way, or whose delivery still waits.
        other: Runs with nothing to land: reviews, plans, verdicts, and work without changes.
        percent_landed: The share of `landed` in the runs that are neither `pending` nor `other`.
    """

    agent: str | None
    model: str | None
    usage: Usage
    landed: int
    not_landed: int
    failed: int
    pending: int
    other: int
    percent_landed: int | None


def percent(part: int, whole: int) -> int | None:
    """Return a rounded share that is 0 only for nothing, and 100 only for everything."""
    if not whole:
        return None
    share = round(100 * part / whole)
    return min(max(share, 1), 99) if 0 < part < whole else share


@define
class _Model:
    usage: UsageSum = field(factory=UsageSum)
    fates: Counter[int] = field(factory=Counter)
    failed: int = 0


@define
class WorkTotals:
    """An accumulator. Checks add their runs, which cost money, but are not counted as tasks."""

    stages: Counter[str | None] = field(factory=Counter)
    finished_in_batches: int = 0
    #: Completions and their seconds, by the actor's key in the index and whether it is an agent.
    _finished: Counter[tuple[int, bool]] = field(factory=Counter)
    _took_s: Counter[tuple[int, bool]] = field(factory=Counter)
    _models: defaultdict[tuple[str | None, str | None], _Model] = field(
        factory=lambda: defaultdict(_Model)
    )

    def add_runs(self, run: RunFacts, usage: UsageSum) -> None:
        """Add the runs that *usage* sums up, which are like *run*."""
        if run.program or run.model:
            model = self._models[run.program, run.model]
            model.usage.merge(usage)
            model.fates[run.fate] += usage.runs
            if run.has_failed and run.fate == Fate.NOT_LANDED:
                model.failed += usage.runs

    def add_finished(self, by: Completion, count: int, took_s: int, *, is_in_batch: bool) -> None:
        self._finished[by.actor, by.is_agent] += count
        self._took_s[by.actor, by.is_agent] += took_s
        if is_in_batch:
            self.finished_in_batches += count

    def contributions(self, context: Context, index: Index) -> list[Contribution]:
        """Return who finished the tasks, most first. A restarted worker stays in its row."""
        rows: dict[tuple[str, bool], Contribution] = {}
        for (actor, is_agent), count in self._finished.items():
            author, key = index.actor(actor)
            replica = context.node.replica
            session = session_name(replica, agent_of(replica, author, key))
            who = actor_name(context, author, key)
            if sessions.is_detected(session) and not sessions.is_person(session):
                machine = context.labels()(author) or author.hex()[:8]
                who = f"{sessions.program_of(session)} at {machine}"
            empty = Contribution(who=who, is_agent=is_agent, finished=0, took_s=0)
            row = rows.setdefault((who, is_agent), empty)
            row["finished"] += count
            row["took_s"] += self._took_s[actor, is_agent]
        return sorted(rows.values(), key=lambda row: (-row["finished"], row["who"]))

    def models(self) -> list[ModelTotals]:
        """Return the totals of each model, those with most runs first."""
        rows: list[ModelTotals] = []
        for (agent, name), model in self._models.items():
            landed = model.fates[Fate.LANDED]
            not_landed = model.fates[Fate.NOT_LANDED]
            rows.append(
                {
                    "agent": agent,
                    "model": name,
                    "usage": model.usage.total(),
                    "landed": landed,
                    "not_landed": not_landed,
                    "failed": model.failed,
                    "pending": model.fates[Fate.PENDING],
                    "other": model.fates[Fate.OTHER],
                    "percent_landed": percent(landed, landed + not_landed),
                }
            )
        return sorted(rows, key=lambda row: (-row["usage"]["runs"], row["model"] or ""))
