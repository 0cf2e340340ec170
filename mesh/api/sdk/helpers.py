"""What the parts of the SDK share: background tasks, and how calls are masked and repeated."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, Self

import anyio

from mesh.api.sdk.errors import log_warning
from mesh.core.errors import BackPressure, Precondition, Unknown
from mesh.observe.prose import masked_arguments

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session

#: The pause after a call that has failed for the moment.
RETRY_S: Final = 0.5
_REPEATS_MAX: Final = 120


def masked(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Hide the secrets in a call's *arguments*, if `mesh work` runs this program."""
    if "MESH_TASK_ID" in os.environ:
        return masked_arguments(arguments, log_warning)
    return dict(arguments)


def require_process(pid: int) -> None:
    """Raise Precondition in a fork, which lacks the thread that would answer a session's calls."""
    if os.getpid() != pid:
        raise Precondition(
            "this session belongs to the process that this one was forked from",
            hint="return values to that process, or open a session here: mesh.connect(home=…)",
        )


async def repeated(session: Session, operation: str, **arguments: Any) -> Any:
    """Perform an operation that is safe to repeat, also if the node is busy or restarts."""
    for _ in range(_REPEATS_MAX):
        try:
            return await session.ask(operation, **arguments)
        except (Unknown, BackPressure):
            await anyio.sleep(RETRY_S)
    return await session.ask(operation, **arguments)


class BackgroundTasks:
    """
    A task group that is cancelled when the block ends.

    A plain task group would wrap the block's exception in an exception group, which the caller's
    `except Conflict` would not catch.
    """

    def __init__(self) -> None:
        self.group = anyio.create_task_group()

    async def __aenter__(self) -> Self:
        await self.group.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.group.cancel_scope.cancel()
        await self.group.__aexit__(None, None, None)
