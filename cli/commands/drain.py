"""`mesh drain`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress

import click

from cli.app import App
from cli.parsing.options import command
from mesh.core.errors import MeshError
from mesh.observe import process_locks
from mesh.observe.processes import is_running
from mesh.storage.loop_registry import LoopRegistration, loop_registrations
from mesh.storage.worker_registry import Registration, registrations


@command("drain")
@click.option("--wait", is_flag=True, help="Wait until the workers have exited.")
@click.option(
    "--all",
    "with_loops",
    is_flag=True,
    help="Also end the `serve` and `work()` of Python programs.",
)
def drain(app: App, *, wait: bool, with_loops: bool) -> int:
    """
    Let this machine's `mesh work` processes finish their running tasks and exit.

    Workers that are started later are not affected. The node need not be running.
    """
    home = app.home.open(app.home.path).path
    click.get_current_context().with_resource(process_locks.watching(home))
    workers = [worker for worker in registrations(home) if is_running(worker.process)]
    loops = [loop for loop in loop_registrations(home) if is_running(loop.process)]
    nothing = "no `mesh work` is running" if loops else "no worker is running"
    if loops and not with_loops:
        app.warning(
            f"the Python loops of process {', '.join(map(str, _pids(loops)))} go on taking tasks; "
            "to end them too: mesh drain --all"
        )
        loops = []
    for worker in workers:
        worker.drain()
    for loop in loops:
        loop.drain()
    if loops:
        # An idle loop waits in the node. Without a node, it soon looks at its file by itself.
        with suppress(MeshError):
            app.call("loop_recall", {})
    total = len(workers) + len(loops)
    while wait and (remaining := _count_running(workers, loops)):
        app.progress(f"waiting for {remaining} of {total} workers")
        time.sleep(0.2)
    subject = f"{total} worker{'' if total == 1 else 's'}"
    text = f"{subject} exited" if wait else f"{subject} will exit after the running tasks"
    data = {"workers": _pids(workers), **({"loops": _pids(loops)} if with_loops else {})}
    app.done(data, text if total else nothing)
    return 0


def _pids(workers: Sequence[Registration | LoopRegistration]) -> list[int]:
    return list(dict.fromkeys(worker.process.pid for worker in workers))


def _count_running(workers: Sequence[Registration], loops: Sequence[LoopRegistration]) -> int:
    """A program outlives its loop, which removes its file after its last task."""
    draining = [loop.process for loop in loops if loop.is_draining()]
    return sum(map(is_running, [*(worker.process for worker in workers), *draining]))
