"""What workers and nodes both say about a lander's check."""

from __future__ import annotations

from typing import TypedDict


class OldTests(TypedDict):
    """
    What a lander found of the existing test `files` that a task edited or `removed`.

    Attributes:
        outcome: `passed` or `failed` on the new code, or `unchecked` without `tests` or a check.
        reason: Why the change was approved by someone who was shown that failure.
    """

    outcome: str
    files: list[str]
    removed: list[str]
    reason: str | None


class OldCheck(TypedDict):
    """
    What a lander found of the `files` that define the check, and that a task changed.

    Attributes:
        outcome: `passed` or `failed` on the new code, or `unchecked` if it could not be run.
        probe: The source file whose emptying only the old check notices, if that is the failure.
        reason: Why that failure needs no person any more.
    """

    outcome: str
    files: list[str]
    probe: str | None
    reason: str | None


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
