"""Comparing a lander's check with those of a task's worker and of the project."""

from __future__ import annotations


def differences(check: str | None, *, worker: str | None, project: str | None) -> list[str]:
    """Return a phrase with both commands for each one that *check* differs from but for spacing."""
    own = f"checks with `{check}`" if check else "has no check"
    others = {"the project": project} | ({} if worker == project else {"a task's worker": worker})
    return [
        f"{own}, but {whose} has `{other}`"
        for whose, other in others.items()
        if other and other.split() != (check or "").split()
    ]


def has_passed_text(command: str | None) -> str:
    """Return how a worker's note on a check that has passed begins. Stored notes rely on it."""
    return f"`{command}` passed"
