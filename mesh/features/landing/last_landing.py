"""The latest landing on a target, by which a clone knows what it lacks."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import WITH_TARGET, scan
from mesh.features.landing.records import is_same_repository, landing_of, target_of
from mesh.operations.args import LandingLastArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices


class LastLanding(TypedDict):
    """The target's tip after its latest landing through a git server, if there was one."""

    commit: str | None


async def show(context: Context, args: LandingLastArgs) -> LastLanding:
    """Cost: a scan of the index, and the tasks that have changed since that landing."""
    replica = context.node.replica
    slices = TimeSlices(context.node)
    tasks: list[tuple[int, WorknodeId]] = []
    index = await current_index(context.node)
    await scan(
        index, replica.store.root, "changed_hlc, id", WITH_TARGET, lambda *it: tasks.append(it)
    )
    landings: list[tuple[int, str]] = []
    for changed_hlc, task_id in sorted(tasks, reverse=True):
        if landings and changed_hlc < max(landings)[0]:
            break
        await slices.next()
        result = replica.store.task_state(task_id).result
        landing = landing_of(replica, task_id) if result and context.can_see(task_id) else None
        # A task without changes creates no branch, and only `--via mesh` has terms.
        if result is None or landing is None or not landing["merged"] or landing["term"]:
            continue
        target = target_of(replica, task_id) if landing["branch"] == args["branch"] else None
        if target is not None and is_same_repository(target["repository"], args["repository"]):
            landings.append((result.hlc, landing["commit"]))
    return {"commit": max(landings)[1] if landings else None}
