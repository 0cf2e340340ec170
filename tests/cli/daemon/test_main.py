"""The lifecycle of the node process."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from cli.daemon.main import HOME_CHECK_S, watch_home
from mesh.core.errors import Precondition


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_node_exits_when_its_home_is_removed(
    tmp_path: Path, autojump_clock: MockClock, is_replaced: bool
) -> None:
    lock = tmp_path / "node.lock"
    with lock.open("w"):
        with trio.move_on_after(3 * HOME_CHECK_S) as scope:
            await watch_home(lock, trio.TASK_STATUS_IGNORED)
        assert scope.cancelled_caught, "it is there"
        with pytest.raises(ExceptionGroup) as caught:
            async with trio.open_nursery() as nursery:
                await nursery.start(watch_home, lock)
                await trio.Path(lock).unlink()
                if is_replaced:
                    await trio.Path(lock).touch()
        assert caught.group_contains(Precondition, match="was removed")
