"""What a worker says as it exits while work for its target has not landed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from cli.output.render import one_line
from cli.output.reporting import wait_lines
from mesh.core.errors import MeshError
from mesh.worker.connection import Connection

_NAMED_MAX: Final = 5
#: The worker is exiting, perhaps on a signal, so it does not wait long for the node.
_TIMEOUT_S: Final = 10.0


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
        yield f"  → approve with mesh review, then run: mesh land {one_line(branch)}"


def _names(tasks: list[Any]) -> str:
    more = f" and {len(tasks) - _NAMED_MAX} more" if len(tasks) > _NAMED_MAX else ""
    return ", ".join(task["short"] for task in tasks[:_NAMED_MAX]) + more
