"""The phrases that `mesh report` and the notices on the alert channels have in common."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

_PROCESS: Final = re.compile(
    r"\b(worker|lander|claude|codex|gemini|opencode|(?:ba|da|fi|z)?sh|python[\d.]*)"
    r"(?:-\d+)? \d+ at "
)


def counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def by_machine(text: str) -> str:
    """Name the workers, agents and scripts in *text* without process ids: `worker at anna`."""
    return _PROCESS.sub(r"\1 at ", text)


def holds_up(count: int) -> str:
    return f"holds up {counted(count, 'task')}" if count else ""


def progress(work: Mapping[str, Any]) -> str:
    """Describe a report's `work`, as in `2 done, 18 finished but waiting for a person`."""
    others = (
        (work["awaiting_person"], "finished but waiting for a person"),
        (work["unfinished"], "unfinished"),
        (work["cancelled"], "cancelled"),
    )
    return ", ".join([f"{work['done']:,} done", *(f"{n:,} {words}" for n, words in others if n)])


def model_name(model: Mapping[str, Any]) -> str:
    name = model["model"] or "model not reported"
    return f"{name} ({model['agent']})" if model["agent"] else str(name)


def model_outcomes(model: Mapping[str, Any]) -> str:
    """Describe what became of a model's runs, as in `7 landed, 3 failed or rejected, 2 pending`."""
    failed = model.get("failed", model["not_landed"])
    parts = (
        model["landed"] and f"{model['landed']:,} landed",
        failed and f"{failed:,} failed or rejected",
        model["not_landed"] > failed
        and f"{model['not_landed'] - failed:,} asked, were stopped or were given back",
        model["pending"] and f"{model['pending']:,} pending",
        model["other"] and f"{model['other']:,} with nothing to land",
    )
    return ", ".join(filter(None, parts))


def with_tenant(task: Mapping[str, Any]) -> str:
    """Return a task's short id, and its tenant if it has one."""
    return f"{task['short']} of {task['tenant']}" if "tenant" in task else str(task["short"])
