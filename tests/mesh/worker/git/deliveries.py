"""Doing tasks in a project, and delivering and landing their changes."""

from __future__ import annotations

from mesh.runs.outcomes import Outcome, Report
from tests.mesh.worker.git.projects import Worker, sh


def take(member: Worker) -> str | None:
    """Claim the task that `mesh work` would get."""
    task = member.client.call("ready", {"claim": True, **member.workspace.task_filter})
    return task and task["id"]


def deliver(member: Worker, task: str, script: str, summary: str, *, is_agent=True) -> None:
    checkout = member.begin(task)
    sh(checkout.folder, script)
    report, client = checkout.finish(Report(Outcome.DONE, summary)), member.client
    for record in report.records:
        client.call(record.operation, record.arguments)
    if is_agent:
        client.call("usage_record", {"node": task, "agent": "claude", "model": "sonnet"})
    client.call("done", {"node": task, "result": report.text, **report.done_arguments})


def do_and_land(member: Worker, title: str, commands: str = "") -> str:
    task = member.client.new(title)
    member.do(task, commands or f"touch {title}")
    member.land()
    return task


def wait_of(member: Worker, task: str) -> dict:
    queue = member.lander.queue(member.client)
    return next(delivery["wait"] for delivery in queue if delivery["id"] == task)
