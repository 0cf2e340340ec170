"""What `mesh work` and `mesh land` do before their first claim."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import click

from cli.app import App
from cli.worker.repository_option import RepositoryOption
from mesh.core import sessions
from mesh.worker.awake import kept_awake
from mesh.worker.connection import Connection
from mesh.worker.git import preflight
from mesh.worker.git.lander import Lander
from mesh.worker.git.workspace import GitWorkspace
from mesh.worker.runner import Worker

_KEEP_AWAKE: Final = "mesh.keep_awake"

keep_awake_option: Final[Callable[[Callable[..., Any]], Any]] = click.option(
    "--keep-awake/--no-keep-awake",
    cls=RepositoryOption,
    default=True,
    expose_value=False,
    callback=lambda context, _, value: context.meta.update({_KEEP_AWAKE: value}),
    help="Keep this machine from going to sleep while there is work (the default).",
)


def start_worker(worker: Worker) -> None:
    """Raise what would keep *worker* from delivering or landing any task."""
    connection, workspace = worker.connection, worker.toolkit.workspace
    if isinstance(workspace, GitWorkspace):
        note = connection.note
        preflight.wait_for_lander(
            partial(
                preflight.check_worker, workspace.repository, workspace.remote, connection, note
            ),
            note,
            connection.stopping,
            is_patient=not worker.until_empty,
        )
    _stay_awake(connection, worker.task_filter, worker.landing.lander if worker.landing else None)


def start_lander(connection: Connection, lander: Lander, *, watch: bool | None) -> None:
    """Raise what would keep *lander* from landing any task."""
    # One pass over the queue meets a server's refusal at once, and records it on the tasks.
    if watch or lander.remote.via == "mesh":
        preflight.check_lander(lander.remote, connection, connection.note)
    _stay_awake(connection, {"repository": lander.target.selection["repository"]}, lander)


def _stay_awake(
    connection: Connection, task_filter: Mapping[str, Any], lander: Lander | None
) -> None:
    """Until the command ends, keep the machine awake while any task is open or waits to land."""

    def has_work() -> bool:
        backlog = connection.call_once("backlog", task_filter)
        if backlog["ready"] or backlog["claimed"] or backlog["later"]:
            return True
        return lander is not None and bool(
            lander.is_expecting or connection.call_once("landing_queue", lander.target.selection)
        )

    context = click.get_current_context()
    if context.meta[_KEEP_AWAKE]:
        context.with_resource(kept_awake(has_work, connection.note))


def worker_name(app: App) -> str:
    """Return the name from `--session` or MESH_SESSION; empty if the user has chosen none."""
    chosen = "" if sessions.is_detected(app.session) else app.session
    name = sessions.as_worker_name(chosen)
    if name != chosen:
        app.note(f"this worker is named {name}, since {chosen!r} does not fit into its jobs' names")
    return name
