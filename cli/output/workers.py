"""Text output for the list of workers, and for the workers' trouble in reports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from cli.output.render import one_line, or_dash, seconds_since, short, table
from mesh.core.durations import rounded_span, span
from mesh.core.report_texts import counted

if TYPE_CHECKING:
    from mesh.features.reporting.handlers import Report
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
    pauses += (
        one_line(f"{it['name']} on {it['node']} has paused the tasks of: {', '.join(groups)}")
        for it in data
        if (groups := it.get("paused_groups"))
    )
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
        step = f"{step}, for {rounded_span(seconds_since(run['step_since']))}"
    task = f"{short(run['task'])}  {run['task']['title']}"
    return rounded_span(seconds_since(run["since"])), or_dash(step), task


def unserved_lines(task: Mapping[str, Any]) -> list[str]:
    """Say that a ready task's swarm has no worker, unless its wait says so."""
    swarm = task.get("unserved")
    if swarm is None or (task["wait"] and task["wait"]["code"] == "no_worker"):
        return []
    return [f"no worker is running for its swarm, {one_line(swarm['path'])}"]


def in_step(run: Mapping[str, Any]) -> str:
    """Return the words that name a run's step, if it is known."""
    return f", and is in the step {one_line(run['step'])}" if run.get("step") else ""


def trouble_lines(report: Report) -> list[str]:
    """List the swarms without a worker, the frozen workers and the overdue runs outside batches."""
    sections = {
        "no worker is running for": [
            f"{one_line(it['path'])}: {counted(it['ready'], 'ready task')}, of which the oldest is "
            f"{rounded_span(seconds_since(it['since']))} old"
            for it in report.get("unserved", ())
        ],
        "frozen workers": [
            one_line(f"{it['name']} of {it['swarm']} on {it['node']}{_holding(it)}")
            for it in report.get("frozen", ())
        ],
        "running far longer than similar tasks": [
            f"{short(it)}  {one_line(it['title'])}: {one_line(it['by'])} has run it for "
            f"{span(it['seconds'])}{in_step(it)}"
            for it in report.get("overdue", ())
        ],
    }
    lines = []
    for heading, rows in sections.items():
        lines += ["", f"{heading}:", *(f"  {row}" for row in rows)] if rows else []
    if report.get("overdue"):
        lines.append("  → to run one again: mesh release --force TASK")
    return lines


def _holding(worker: WorkerView) -> str:
    tasks = " ".join(short(run["task"]) for run in worker["runs"])
    return f", which holds {tasks}" if tasks else ""
