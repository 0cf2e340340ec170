"""Background tasks that end with a block and do not wrap its exceptions."""

from __future__ import annotations

from typing import Self

import anyio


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
