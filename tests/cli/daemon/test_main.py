"""The node's own process, beside what it serves."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from cli.daemon.main import HOME_S, stay_in
from mesh.core.errors import Precondition


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_node_ends_with_its_home(
    tmp_path: Path, autojump_clock: MockClock, is_replaced: bool
) -> None:
    lock = tmp_path / "node.lock"
    with lock.open("w"):
        with trio.move_on_after(3 * HOME_S) as scope:
            await stay_in(lock, trio.TASK_STATUS_IGNORED)
        assert scope.cancelled_caught, "it is there"
        with pytest.raises(ExceptionGroup) as caught:
            async with trio.open_nursery() as nursery:
                await nursery.start(stay_in, lock)
                await trio.Path(lock).unlink()
                if is_replaced:
                    await trio.Path(lock).touch()
        assert caught.group_contains(Precondition, match="was removed")
