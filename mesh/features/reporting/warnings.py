"""What `health`, `doctor` and `setup` warn of: it stalls a night, but changes no exit code."""

from __future__ import annotations

from itertools import islice
from typing import Final

from mesh.core.workers import disputed_key
from mesh.features.landing.pull_requests import record_of
from mesh.features.reporting.setup_needed import WARNINGS, setup_needed
from mesh.features.reporting.slowed_workers import slowed_workers
from mesh.features.reporting.untaken import UNTAKEN
from mesh.features.reporting.waits import Waits
from mesh.operations.args import WarningsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.names import short_id
from mesh.worknode.stage import Stage

#: The most urgent tasks of each stage that are looked at, since probes call this often.
_LOOKED_AT_MAX: Final = 200


async def warn(context: Context, _: WarningsArgs) -> list[str]:
    return await add_warnings(context, expects_worker=False)


async def add_warnings(context: Context, *, expects_worker: bool) -> list[str]:
    """
    Add a warning for each cause to the response, and return them.

    With *expects_worker*, a missing one is named at once: the caller may be about to leave.
    """
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    replica, waits = node.replica, Waits(context)
    texts = [f"{it.wait['message']}; {it.wait['hint']}" for it in setup_needed(context, *WARNINGS)]
    first: dict[str, str] = {}
    for task in list(islice(node.tasks.ready(node.now().wall_ms), _LOOKED_AT_MAX)):
        found = waits.of(task) if context.can_see(task) else None
        if found and (wait := found.wait)["code"] in UNTAKEN and wait["needs_person"]:
            text = (
                f"task {short_id(replica, task)} is ready, but {wait['message']}; see mesh report"
            )
            first.setdefault(wait["code"], text)
        elif found and expects_worker and "no_worker" not in first and waits.lacks_worker(task):
            first["no_worker"] = (
                f"task {short_id(replica, task)} is ready, but no worker is running for its "
                f"project; {UNTAKEN['no_worker'][1]}"
            )
    texts += first.values()
    texts += (f"{it.wait['message']}; {it.wait['hint']}" for it in slowed_workers(context))
    for task in filter(context.can_see, node.tasks.parked(Stage.LANDING)[:_LOOKED_AT_MAX]):
        pull = record_of(replica, task)
        if pull and pull["needs_person"] and disputed_key(pull["head"] or "") in pull["seen"]:
            texts.append(f"pull request {pull['url']} {pull['waits']}")
    for text in texts:
        context.warn(text)
    return texts
