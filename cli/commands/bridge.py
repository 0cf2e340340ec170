"""`mesh bridge`: share one task list between the mesh's agents and Claude Flow's."""

from __future__ import annotations

import fcntl
import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from cli.app import App
from cli.parsing.options import command, global_options
from mesh.core.errors import Conflict


@click.group("bridge", short_help="Share tasks with Claude Flow's agents.")
@global_options
def bridge() -> None:
    """Share a task list with the agents of Claude Flow, a separate orchestrator, while both run."""


@command("claude-flow")
@click.argument("path", type=click.Path(path_type=Path, exists=True))
@click.option(
    "--under",
    metavar="ITEM",
    help="Put Claude Flow's tasks under this parent item. Default: the root of the tree.",
)
@click.option(
    "--share",
    type=click.IntRange(0, 100),
    metavar="PERCENT",
    help="Offer this percentage of unclaimed tasks to the mesh's agents, and the rest to "
    "Claude Flow's. The value is remembered.",
)
@click.option("--once", is_flag=True, help="Synchronize once and exit.")
def claude_flow(app: App, path: Path, **options: Any) -> None:
    """
    Sync tasks with a project of the Claude Flow agent orchestrator at PATH, until interrupted.

    Each task is offered either to Claude Flow's agents or to the mesh's, so only one agent does it.
    You can stop and restart the bridge at any time; meanwhile both sides continue with the tasks
    that they have.
    """
    import trio  # noqa: PLC0415 - `--help` needs none

    from cli.stop_requests import StopRequests  # noqa: PLC0415 - as above
    from mesh.api.bridge.bridge import SESSION, Bridge  # noqa: PLC0415 - as above
    from mesh.api.bridge.rows import Source  # noqa: PLC0415 - as above
    from mesh.api.sdk.connection import connect  # noqa: PLC0415 - as above
    from mesh.api.sdk.process.helpers import BackgroundTasks  # noqa: PLC0415 - as above

    counts = {"there": 0, "here": 0}

    async def end_with(scope: trio.CancelScope) -> None:
        with StopRequests().received() as signals:
            async for _ in signals:
                scope.cancel()

    async def run() -> None:
        with trio.CancelScope() as scope:
            async with BackgroundTasks() as helpers:
                helpers.group.start_soon(end_with, scope)
                await synchronize()

    async def synchronize() -> None:
        async with connect(session=SESSION, home=app.home.path) as mesh:
            running = Bridge(
                mesh,
                Source(path),
                say=lambda text: app.line({"said": text}, text),
                under=options["under"],
                share=options["share"],
                counts=counts,
            )
            await (running.step() if options["once"] else running.run())

    with _exclusive(app, path):
        trio.run(run)
    app.done(
        counts, f"{counts['there']} done by Claude Flow's agents, {counts['here']} by the mesh's"
    )


@contextmanager
def _exclusive(app: App, path: Path) -> Iterator[None]:
    """
    Hold a lock so that only one `mesh bridge` process syncs the task files at *path*.

    They belong to Claude Flow, a separate agent orchestrator. Two processes would undo each other's
    changes.
    """
    name = hashlib.blake2b(str(path.resolve()).encode(), digest_size=8).hexdigest()
    lock_path = app.home.open(app.home.path).path / f"bridge-{name}.lock"
    with lock_path.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(
                f"another `mesh bridge` for {path} is already running",
                hint="keep using the running `mesh bridge`, or stop it first",
            ) from None
        yield


bridge.add_command(claude_flow)
