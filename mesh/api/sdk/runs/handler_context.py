"""Which handler or block the calling code belongs to."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final

from crdt.classes import frozen
from mesh.api.sdk.replay.branches import task_or_thread


@frozen(eq=False)
class Handling:
    """
    A handler or block that has begun.

    Attributes:
        task: The object that the handler has got.
        owner: The thread, or the task of an event loop, in which the handler itself runs.
    """

    task: Any
    owner: object


HANDLING: Final[ContextVar[Handling | None]] = ContextVar("mesh handler", default=None)


def begin_handling(task: object) -> None:
    HANDLING.set(Handling(task, task_or_thread()))
