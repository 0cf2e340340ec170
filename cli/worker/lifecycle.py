"""What `mesh work` and `mesh land` do before their first claim, and say as they exit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

import click

from cli.app import App
from cli.client.project import LINK_REMEDY
from cli.output.render import one_line
from cli.output.reporting import wait_lines
from cli.worker.setting_options import clone_settings
from mesh.core import sessions
from mesh.core.errors import MeshError
from mesh.worker import confinement
from mesh.worker.awake import kept_awake
from mesh.worker.connection import Connection
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.remotes import preflight
from mesh.worker.git.worktrees import copies
from mesh.worker.landing.lander import Lander
from mesh.worker.project.file import PATH
from mesh.worker.runner import Worker

_NAMED_MAX: Final = 5
#: The worker is exiting, perhaps on a signal, so it does not wait long for the node.
_TIMEOUT_S: Final = 10.0


def start_worker(worker: Worker) -> None:
    """Raise what would keep *worker* from delivering or landing any task."""
    connection = worker.connection
    workspace = worker.toolkit.workspace
    if isinstance(workspace, GitWorkspace):
        note = connection.note
        if worker.landing is not None and not worker.task_filter.get("under"):
            note(
                "this clone is not linked to a project, so this worker also takes and lands tasks "
                f"that were meant for other repositories; {LINK_REMEDY}"
            )
        preflight.wait_for_lander(
            partial(
                preflight.check_worker, workspace.repository, workspace.remote, connection, note
            ),
            connection,
            is_patient=not worker.until_empty,
        )
    _stay_awake(connection, worker.task_filter, worker.landing.lander if worker.landing else None)


def start_lander(connection: Connection, lander: Lander, *, watch: bool | None) -> None:
    """Raise what would keep *lander* from landing any task."""
    # One pass over the queue meets a server's refusal at once, and records it on the tasks.
    if watch or lander.remote.via == "mesh":
        preflight.check_lander(lander.remote, connection, connection.note)
    warn_of_surroundings(connection, lander)
    _stay_awake(connection, {"repository": lander.target.selection["repository"]}, lander)


def warn_of_surroundings(connection: Connection, lander: Lander | None, jobs: int = 0) -> None:
    """Name what *jobs* tasks and the checks beside them would share or lack."""
    if (ports := confinement.current().shared_ports()) and max(
        jobs, lander.jobs if lander else 0
    ) > 1:
        connection.note(
            f"mesh: warning: all jobs share {', '.join(ports)}, so one can fail the tests of "
            f"another; give each run its own server with `start` in {PATH}"
        )
    for warning in copies.warnings(lander.repository) if lander else ():
        connection.note(f"mesh: warning: {warning}")


def _stay_awake(
    connection: Connection, task_filter: Mapping[str, Any], lander: Lander | None
) -> None:
    """Until the command ends, keep the machine awake while any task is open or waits to land."""

    def has_work() -> bool:
        backlog = connection.call_once("backlog", task_filter)
        if backlog["ready"] or backlog["claimed"] or backlog["later"]:
            return True
        return lander is not None and bool(
            lander.route.is_expecting
            or connection.call_once("landing_queue", {**lander.target.selection, "limit": 1})
        )

    if clone_settings().value("keep-awake"):
        click.get_current_context().with_resource(kept_awake(has_work, connection.note))


def worker_name(app: App) -> str:
    """Return the name from `--session` or MESH_SESSION; empty if the user has chosen none."""
    chosen = "" if sessions.is_detected(app.session) else app.session
    name = sessions.as_worker_name(chosen)
    if name != chosen:
        app.note(f"this worker is named {name}, since {chosen!r} does not fit into its jobs' names")
    return name


def note_unlanded(connection: Connection, branch: str, under: str | None) -> None:
    """Print which deliveries for *branch* still wait, why, and the next step."""
    with suppress(MeshError):
        report: Any = connection.call_once(
            "report", {"node": under, "queue": True}, timeout_s=_TIMEOUT_S
        )
        reviews: Any = connection.call_once("review", {"node": under}, timeout_s=_TIMEOUT_S)
        tasks = [
            t for queue in report["queues"] if queue["branch"] == branch for t in queue["tasks"]
        ]
        for line in _lines(branch, tasks, [task for task in reviews if task["commit"]]):
            connection.note(line)


def _lines(branch: str, queued: list[Any], in_review: list[Any]) -> Iterator[str]:
    by_code: dict[str, list[Any]] = {}
    for task in queued:
        by_code.setdefault(task["wait"]["code"] if task["wait"] else "", []).append(task)
    for code, tasks in by_code.items():
        yield f"not landed on {one_line(branch)}: {_names(tasks)}"
        yield from (f"  {line}" for line in wait_lines(tasks[0]["wait"], None))
        if code == "queued":
            yield f"  → unless a lander is running elsewhere, run: mesh land {one_line(branch)}"
    if in_review:
        yield f"not landed, in review: {_names(in_review)}"
    awaited = {who for task in in_review for who in task["awaits"]}
    if "validator" in awaited:
        yield "  → a worker that reviews goes on with it; in a clone that is set up: mesh work"
    if "person" in awaited:
        yield f"  → approve with mesh review, then run: mesh land {one_line(branch)}"


def _names(tasks: list[Any]) -> str:
    more = f" and {len(tasks) - _NAMED_MAX} more" if len(tasks) > _NAMED_MAX else ""
    return ", ".join(task["short"] for task in tasks[:_NAMED_MAX]) + more
