"""`mesh bridge`: another tool's agents and those of the mesh at one list of tasks."""

from __future__ import annotations

import fcntl
import hashlib
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from cli.app import App
from cli.parsing.options import command, global_options
from mesh.core.errors import Conflict


@click.group("bridge", short_help="Share tasks with agents of another tool.")
@global_options
def bridge() -> None:
    """Share tasks with agents of another tool while both are in use."""


@command("claude-flow")
@click.argument("path", type=click.Path(path_type=Path, exists=True))
@click.option("--under", metavar="NODE", help="Where its tasks go. Default: the root.")
@click.option(
    "--share",
    type=click.IntRange(0, 100),
    metavar="PERCENT",
    help="Of the free tasks, so many are offered to agents of the mesh. Kept in the mesh.",
)
@click.option("--once", is_flag=True, help="Carry what is new, and end.")
def claude_flow(app: App, path: Path, **how: Any) -> None:
    """
    Keep Claude Flow's project at PATH and the mesh in step, until interrupted.

    Each task is offered on one side, and done by one agent. It may be ended and started again at
    any time: meanwhile both sides go on with what they have.
    """
    import trio  # noqa: PLC0415 - `--help` needs none

    from mesh.api.bridge.bridge import SESSION, Bridge  # noqa: PLC0415 - as above
    from mesh.api.bridge.rows import Source  # noqa: PLC0415 - as above
    from mesh.api.sdk.connection import connect  # noqa: PLC0415 - as above
    from mesh.api.sdk.helpers import Helpers  # noqa: PLC0415 - as above

    counts = {"there": 0, "here": 0}

    async def end_with(scope: trio.CancelScope) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            async for _ in signals:
                scope.cancel()

    async def run() -> None:
        with trio.CancelScope() as scope:
            async with Helpers() as helpers:
                helpers.group.start_soon(end_with, scope)
                await carry()

    async def carry() -> None:
        async with connect(session=SESSION, home=app.home.path) as mesh:
            made = Bridge(
                mesh,
                Source(path),
                say=lambda text: app.line({"said": text}, text),
                under=how["under"],
                share=how["share"],
                counts=counts,
            )
            await (made.step() if how["once"] else made.run())

    with _alone(app, path):
        trio.run(run)
    app.done(counts, f"{counts['there']} done by agents there, {counts['here']} by agents here")


@contextmanager
def _alone(app: App, path: Path) -> Iterator[None]:
    """Two bridges over one river would each undo what the other does."""
    name = hashlib.blake2b(str(path.resolve()).encode(), digest_size=8).hexdigest()
    place = app.home.open(app.home.path).path / f"bridge-{name}.lock"
    with place.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(f"a bridge to {path} runs already", hint="one is enough") from None
        yield


bridge.add_command(claude_flow)
