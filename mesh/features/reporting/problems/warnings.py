"""What `health`, `doctor` and `setup` warn of: it stalls a night, but changes no exit code."""

from __future__ import annotations

from collections import defaultdict
from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from mesh.core.workers import disputed_key
from mesh.features.landing.pull_requests import record_of
from mesh.features.reporting.problems.mesh_problems import MESH_PROBLEMS
from mesh.features.reporting.problems.revoked_members import revoked_voters
from mesh.features.reporting.problems.slowed_workers import slowed_workers
from mesh.features.reporting.problems.suspended_triggers import suspension_warnings
from mesh.features.reporting.waiting.untaken import UNTAKEN
from mesh.features.reporting.waiting.waits import Waits
from mesh.operations.args import WarningsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id

#: The most urgent tasks of each stage that are looked at, since probes call this often.
_LOOKED_AT_MAX: Final = 200
_NAMED_MAX: Final = 5


async def warn(context: Context, _: WarningsArgs) -> list[str]:
    texts = [*await worker_warnings(context, expects_worker=False), *await other_warnings(context)]
    for text in texts:
        context.warn(text)
    return texts


async def worker_warnings(context: Context, *, expects_worker: bool) -> list[str]:
    """
    Name the limits that hold workers back, and the ready tasks that no worker takes.

    With *expects_worker*, a missing one is named at once: the caller may be about to leave.
    """
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    waits = Waits(context)
    texts = [it.wait["message"] for it in waits.workers if not it.wait["needs_person"]]
    texts += (f"{it.wait['message']}; {it.wait['hint']}" for it in slowed_workers(context))
    untaken: defaultdict[str, list[WorknodeId]] = defaultdict(list)
    reasons: dict[str, str] = {}
    for task in list(islice(node.tasks.search.ready(node.now().wall_ms), _LOOKED_AT_MAX)):
        lacks_worker = expects_worker and waits.lacks_worker(task)
        may_be_named = context.can_see(task) and (lacks_worker or waits.needs_taker(task))
        found = waits.of(task) if may_be_named else None
        if found and (wait := found.wait)["code"] in UNTAKEN and wait["needs_person"]:
            code = wait["code"]
            why = f"{wait['message']}; see mesh report"
        elif found and lacks_worker:
            code = "no_worker"
            why = f"no worker is running for its project; {UNTAKEN[code][1]}"
        else:
            continue
        untaken[code].append(task)
        reasons.setdefault(code, why)
    for code, tasks in untaken.items():
        first, *others = (short_id(node.replica, task) for task in tasks[:_NAMED_MAX])
        more = " and more" if len(tasks) > _NAMED_MAX else ""
        likewise = f" (like {', '.join(others)}{more})" if others else ""
        texts.append(f"task {first} is ready{likewise}, but {reasons[code]}")
    return texts


async def other_warnings(context: Context) -> list[str]:
    problems = (it for kind in MESH_PROBLEMS if kind.is_warning for it in kind.find(context))
    texts = [f"{it.wait['message']}; {it.wait['hint']}" for it in problems]
    texts += revoked_voters(context)
    texts += await suspension_warnings(context)
    node = context.node
    replica = context.node.replica
    for task in filter(context.can_see, node.tasks.parked(Stage.LANDING)[:_LOOKED_AT_MAX]):
        pull = record_of(replica, task)
        if pull and pull["needs_person"] and disputed_key(pull["head"] or "") in pull["seen"]:
            texts.append(f"pull request {pull['url']} {pull['waits']}")
    return texts
