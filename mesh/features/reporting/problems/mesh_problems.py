"""
The problems of machines and of the mesh, each declared once.

The report, `mesh health`, the warnings of `mesh doctor` and the alerts all read `MESH_PROBLEMS`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, Literal

from crdt.classes import field, frozen
from mesh.features.reporting.problems.clocks import wrong_clocks
from mesh.features.reporting.problems.crossed_borders import crossed_borders
from mesh.features.reporting.problems.drifting_goals import drifting_goals
from mesh.features.reporting.problems.late_machines import late_machines
from mesh.features.reporting.problems.majorities import missing_hosts
from mesh.features.reporting.problems.reused_tickets import reused_tickets
from mesh.features.reporting.problems.revoked_members import still_members
from mesh.features.reporting.problems.setup_needed import (
    CHANNEL_FAILING,
    SERVICE_FAILING,
    SETUP_NEEDED,
    setup_needed,
)
from mesh.features.reporting.problems.slowed_workers import slowed_workers
from mesh.features.reporting.problems.snoozing_tasks import snoozing_tasks
from mesh.features.reporting.problems.undone_writes import undone_writes
from mesh.features.reporting.problems.unserved_swarms import frozen_alerts, outage_alerts
from mesh.features.reporting.problems.unstored_hooks import unstored_hooks
from mesh.features.reporting.waiting.waits import Found, Waits
from mesh.operations.context import Context

CheckName = Literal["workers", "tasks", "services", "members", "clocks", "goals"]


@frozen
class MeshProblem:
    """
    One kind of problem that no single task has.

    Attributes:
        find: Returns the present ones.
        check: The health check that raises an alert for those that need a person; None for none.
        is_warning: Whether `mesh health` and `mesh doctor` only warn of it. Its check then has no
            line in `mesh health`.
        is_timed: Whether `find` returns it only once it has lasted for a time that the user has
            chosen. Each occurrence then raises an alert, however soon after the last.
        topic: Set if not every release finds the problem. The nodes that can find it choose the
            sender of its alert among themselves, by this name; see `senders`.
    """

    find: Callable[[Context], Iterable[Found]]
    check: CheckName | None = field(kw_only=True)
    is_warning: bool = field(default=False, kw_only=True)
    is_timed: bool = field(default=False, kw_only=True)
    topic: str = field(default="", kw_only=True)


def _paused_workers(context: Context) -> list[Found]:
    return Waits(context).workers


MESH_PROBLEMS: Final = (
    MeshProblem(_paused_workers, check="workers"),
    MeshProblem(frozen_alerts, check="workers", topic="swarms"),
    MeshProblem(outage_alerts, check="workers", topic="swarms", is_timed=True),
    MeshProblem(missing_hosts, check=None, is_warning=True),
    MeshProblem(slowed_workers, check=None),
    MeshProblem(snoozing_tasks, check=None, is_warning=True),
    MeshProblem(partial(setup_needed, code=SETUP_NEEDED), check="tasks"),
    MeshProblem(partial(setup_needed, code=SERVICE_FAILING), check="services", is_warning=True),
    # An alert would go to the channel that fails.
    MeshProblem(partial(setup_needed, code=CHANNEL_FAILING), check=None, is_warning=True),
    MeshProblem(unstored_hooks, check="tasks"),
    MeshProblem(reused_tickets, check="tasks"),
    MeshProblem(late_machines, check="tasks"),
    MeshProblem(drifting_goals, check="goals", is_warning=True, topic="goals"),
    MeshProblem(still_members, check="members", is_warning=True),
    MeshProblem(crossed_borders, check="members", is_warning=True),
    MeshProblem(undone_writes, check=None),
    MeshProblem(wrong_clocks, check="clocks", is_warning=True),
)
