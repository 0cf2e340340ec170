"""Text output for the list of workers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cli.output.render import elapsed, one_line, or_dash, seconds_since, short, table

if TYPE_CHECKING:
    from mesh.features.runs.worker_list import RunView, WorkerView

_HEADER: Final = ("WORKER", "NODE", "SWARM", "STATE", "BUSY", "VERSION")


def worker_list(data: list[WorkerView]) -> str:
    if not data:
        return "no worker is running"
    rows = [
        (it["name"], it["node"], it["swarm"], it["state"], _busy(it), or_dash(it["version"]))
        for it in data
    ]
    runs = [
        (worker["name"], worker["node"], *_run_cells(run))
        for worker in data
        for run in worker["runs"]
    ]
    pauses = [
        one_line(f"{it['name']} on {it['node']} has paused: {it['reason']}")
        for it in data
        if it["reason"]
    ]
    parts = (
        table(rows, _HEADER),
        table(runs, ("WORKER", "NODE", "FOR", "STEP", "TASK")),
        "\n".join(pauses),
    )
    return "\n\n".join(filter(None, parts))


def _busy(worker: WorkerView) -> str:
    jobs = worker["jobs"]
    return str(worker["busy"]) if jobs is None else f"{worker['busy']} of {jobs}"


def _run_cells(run: RunView) -> tuple[str, str, str]:
    step = run["step"]
    if step and run["step_since"]:
        step = f"{step}, for {elapsed(seconds_since(run['step_since']))}"
    task = f"{short(run['task'])}  {run['task']['title']}"
    return elapsed(seconds_since(run["since"])), or_dash(step), task
