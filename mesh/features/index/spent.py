"""
The table `spent`: the runs that count against budgets and rates.

It shares the index's file and checkpoint, but needs no row of `item`. So budgets are exact also for
the open tasks that the index holds. A rebuild fills it first, so that no claim waits for the rows.
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.codec import INT_MAX
from mesh.features.index.items import RunFacts, TaskRuns

TABLE: Final = """
    CREATE TABLE spent (
        at_ms INTEGER,
        task BLOB,
        number INTEGER,
        scope BLOB,  -- the task's parent, or the one that it had before it was archived
        address BLOB,  -- for a part: the task to which its runs belong
        payer BLOB,  -- for a child or a hook, and what lies below one: the task that it works for
        tokens INTEGER,
        cost INTEGER,
        unpriced INTEGER,
        estimated INTEGER,
        is_silent INTEGER,
        is_agent INTEGER,
        PRIMARY KEY (at_ms, task, number)
    ) WITHOUT ROWID;
    CREATE INDEX spent_task ON spent (task, number)
"""


class Spent(NamedTuple):
    """The model tokens and cost of one run, as charged to budgets."""

    at_ms: int
    task: WorknodeId
    number: int
    scope: WorknodeId | None
    address: WorknodeId | None
    payer: WorknodeId | None
    tokens: int
    cost_micros: int
    is_unpriced: bool
    estimated_micros: int | None
    #: Whether a handler has failed without a report of tokens or cost.
    is_silent: bool
    is_agent: bool


class SpentChange(NamedTuple):
    """The rows of a task with runs, before and after it was indexed. They may be equal."""

    task: WorknodeId
    scope: WorknodeId | None
    old: list[Spent]
    new: list[Spent]


def write_spent(
    database: sqlite3.Connection, tasks: Mapping[WorknodeId, TaskRuns]
) -> list[SpentChange]:
    """Replace the rows of some tasks."""
    old = defaultdict[WorknodeId, list[Spent]](list)
    query = f"SELECT * FROM spent WHERE task IN ({parameters(tasks)}) ORDER BY task, number"
    for row in map(Spent._make, database.execute(query, tuple(tasks))):
        old[row.task].append(row)
    changes = [
        SpentChange(task, runs.scope, old[task], _rows_of(task, runs))
        for task, runs in tasks.items()
        if runs.runs or task in old
    ]
    differing = [change for change in changes if change.old != change.new]
    database.executemany(
        "DELETE FROM spent WHERE at_ms = ? AND task = ? AND number = ?",
        [row[:3] for change in differing for row in change.old],
    )
    database.executemany(
        f"INSERT INTO spent VALUES ({parameters(Spent._fields)})",
        [row for change in differing for row in change.new],
    )
    return changes


def _rows_of(task: WorknodeId, runs: TaskRuns) -> list[Spent]:
    counted = [run for run in runs.runs if run.is_counted]
    return [_row(task, number, runs, run) for number, run in enumerate(counted)]


def _row(task: WorknodeId, number: int, runs: TaskRuns, run: RunFacts) -> Spent:
    used = run.used
    has_no_cost = used.cost_micros is None
    return Spent(
        at_ms=run.at_ms,
        task=task,
        number=number,
        scope=runs.scope,
        address=runs.address,
        payer=runs.payer,
        tokens=min(used.tokens or 0, INT_MAX),
        cost_micros=used.cost_micros or 0,
        # A coding agent that was killed, or that reports nothing, has cost something too.
        is_unpriced=used.is_unpriced or (has_no_cost and bool(run.program)),
        estimated_micros=used.estimated_micros,
        is_silent=run.has_failed and has_no_cost and used.tokens is None and not run.program,
        is_agent=run.is_agent,
    )


def parameters(values: Collection[object]) -> str:
    """Return the placeholders for *values* in an SQL statement."""
    return ",".join("?" * len(values))
