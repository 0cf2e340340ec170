"""Ordering of effects around a commit."""

from __future__ import annotations

import threading

import trio
import trio.testing

from mesh.core.inputs import Received
from tests.mesh.node.helpers import bench, running


async def test_a_reply_comes_after_the_commit(autojump_clock: object) -> None:
    async with running() as harness:
        assert await harness.submit() == 1
        assert harness.store.metas == {"count": b"1"}
        assert [e.cursor for e in harness.emitted] == [1]
        assert harness.driver.engine.commits >= 1


async def test_nothing_of_a_batch_happens_before_its_commit() -> None:
    async with running(in_thread=True) as harness:
        allowed, inside = threading.Event(), threading.Event()

        def during() -> None:
            inside.set()
            allowed.wait(10)

        harness.store.during = during
        async with trio.open_nursery() as nursery:
            nursery.start_soon(harness.submit)
            await trio.to_thread.run_sync(inside.wait, 10)
            assert harness.emitted == []
            allowed.set()
        assert len(harness.emitted) == 1


async def test_only_early_effects_are_sent_before_the_commit(autojump_clock: object) -> None:
    harness = bench()
    sent: list[tuple[object, ...]] = []
    harness.store.during = lambda: sent.extend(harness.links.done)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.submit)
        await trio.testing.wait_all_tasks_blocked()
        for data in (b"after", b"ahead"):
            await harness.driver.inbox.put(Received(1, data))
        await nursery.start(harness.driver.run)
        await trio.testing.wait_all_tasks_blocked()
        assert sent == [("send", 1, b"ahead")]
        assert harness.links.done == [("send", 1, b"ahead"), ("send", 1, b"after")]
        nursery.cancel_scope.cancel()
