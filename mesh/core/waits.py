"""
Why a task waits, in the one form that landers record and all views show.

`mesh.features.reporting.waiting.waits` derives it: before a delivery from the `Obstacle` that keeps
the task from being offered, and afterwards from its review or its landing.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict


class Wait(TypedDict):
    """
    Why a task waits. `hint` is the next step, and is empty if the wait ends by itself.

    `since` and `by`, who met the obstacle, are None if unknown.
    """

    code: str
    message: str
    hint: str
    needs_person: bool
    since: str | None
    by: str | None
    #: Present if the task has failed, and `mesh redrive` needs `--fresh` or `--from` for it.
    needs_fresh_start: NotRequired[bool]


def new_wait(
    code: str, message: str, hint: str, *, needs_person: bool = True, since: str | None = None
) -> Wait:
    return Wait(
        code=code, message=message, hint=hint, needs_person=needs_person, since=since, by=None
    )


def began_before(wait: Wait, instant: str) -> bool:
    return wait["since"] is not None and wait["since"] < instant
