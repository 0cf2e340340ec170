"""The driver with a small engine: ordering, failures, batching and timers."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from mesh.core.errors import BackPressure, Denied, MeshError, StorageError, Unknown
from mesh.core.inputs import (
    Found,
    LinkClosed,
    OutboxDrained,
    OutboxFull,
    Received,
    Seal,
    Submit,
    SyncNow,
    Tick,
)
from mesh.node import requests as requests_module
from mesh.node.driver import GATHER_S, HINTS_MAX
from tests.mesh.node.helpers import DISK_FULL, Endpoint, bench, running


async def test_queued_inputs_become_one_batch() -> None:
    harness = bench()
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as waiting:
            for _ in range(20):
                waiting.start_soon(harness.submit)
            await trio.testing.wait_all_tasks_blocked()
            await nursery.start(harness.driver.run)
        assert len(harness.store.batches) == 1
        assert harness.store.metas["count"] == b"20"
        nursery.cancel_scope.cancel()


async def test_gossip_shares_commits_but_delays_nothing_else(autojump_clock: object) -> None:
    async with running() as harness:
        inbox, batches = harness.driver.inbox, harness.store.batches
        inbox.may_wait = lambda data: data == b"gossip"

        async def receive(data: bytes) -> None:
            await inbox.put(Received(1, data))
            await trio.sleep(GATHER_S / 10)

        for _ in range(9):
            await receive(b"gossip")
        # The first messages after a quiet time are not delayed.
        assert list(map(len, batches)) == [1] * 6
        await trio.sleep(GATHER_S / 5)
        del batches[:5]
        assert list(map(len, batches)) == [1, 3]

        await receive(b"gossip")
        await receive(b"a request")
        assert list(map(len, batches)) == [1, 3, 1]
        await receive(b"gossip")
        began_s = trio.current_time()
        await harness.submit()
        assert trio.current_time() == began_s
        assert len(batches) == 4


async def test_a_failed_commit_fails_its_requests_and_nothing_else_happens(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        await harness.submit()
        before = harness.driver.engine
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError, match="full"):
            await harness.submit()
        assert [e.cursor for e in harness.emitted] == [1]
        harness.store.broken = None
        # The old engine had counted 2; the one rebuilt from disk has not.
        assert await harness.submit() == 2
        assert harness.driver.engine is not before
        assert ("reset", "the node is restarting after an internal error") in harness.links.done


async def test_any_error_of_the_disk_is_a_storage_error(autojump_clock: object) -> None:
    async with running() as harness:
        harness.store.broken = OSError(28, "No space left on device")
        with pytest.raises(StorageError, match="No space"):
            await harness.submit()


async def test_persistent_disk_failure_is_retried_with_backoff(autojump_clock: object) -> None:
    async with running() as harness:
        harness.store.broken = DISK_FULL
        tries = 0

        def during() -> None:
            nonlocal tries
            tries += 1

        harness.store.during = during
        until = trio.current_time() + 120
        while trio.current_time() < until:
            with pytest.raises(StorageError):
                await harness.submit()
            await trio.sleep(0.1)
        assert 5 <= tries <= 20
        assert harness.links.is_paused or harness.driver.failure is None
        harness.store.broken = None
        await trio.sleep(20)
        assert await harness.submit() == 1


async def test_a_store_that_cannot_be_loaded_leaves_the_old_engine_for_reading(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        await harness.submit()
        engine = harness.driver.engine

        def refuse(_now: object) -> None:
            raise OSError(5, "Input/output error")

        load, harness.driver._load = harness.driver._load, refuse
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError):
            await harness.submit()
        await trio.sleep(60)
        assert harness.driver.engine is engine
        with pytest.raises(StorageError):
            await harness.submit()
        harness.driver._load, harness.store.broken = load, None
        await trio.sleep(30)
        assert await harness.submit() == 2


async def test_inputs_of_old_links_do_not_reach_the_new_engine(autojump_clock: object) -> None:
    async with running() as harness:
        harness.links.next_number = 5
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError):
            await harness.submit()
        harness.store.broken = None
        await trio.sleep(1)
        for item in (Received(4, b"old"), LinkClosed(4, "old"), Received(5, b"new")):
            await harness.driver.inbox.put(item)
        await trio.sleep(1)
        assert harness.driver.engine.handled == [Received(5, b"new")]


async def test_new_engine_receives_earlier_discoveries(autojump_clock: object) -> None:
    async with running() as harness:
        hints = [Found(("h", port), "user") for port in range(1, 400)]
        for hint in (*hints, hints[200]):
            await harness.driver.inbox.put(hint)
        await trio.sleep(1)
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError):
            await harness.submit()
        harness.store.broken = None
        await trio.sleep(1)
        handled = harness.driver.engine.handled
        assert len(handled) == HINTS_MAX
        assert handled[-2:] == [hints[-1], hints[200]]


async def test_discoveries_during_a_disk_failure_are_delivered_after_it(
    autojump_clock: object,
) -> None:
    """A ticket's addresses are supplied once, possibly to a node that starts on a full disk."""
    async with running() as harness:
        harness.store.broken = DISK_FULL
        for _ in range(3):
            with pytest.raises(StorageError):
                await harness.submit()
            await trio.sleep(0.1)
        hint = Found(("h", 1), "ticket")
        await harness.driver.inbox.put(hint)
        await trio.sleep(60)
        harness.store.broken = None
        await trio.sleep(60)
        assert harness.driver.failure is None
        assert hint in harness.driver.engine.handled


async def test_discovered_addresses_are_evicted_before_configured_ones(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        configured = [Found(("h", 1), "user"), Found(("h", 2), "ticket")]
        for hint in (*configured, *(Found(("h", port), "mdns") for port in range(3, 400))):
            await harness.driver.inbox.put(hint)
        await trio.sleep(1)
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError):
            await harness.submit()
        harness.store.broken = None
        await trio.sleep(1)
        handled = harness.driver.engine.handled
        assert len(handled) == HINTS_MAX
        assert handled[:2] == configured


async def test_engine_bug_returns_an_error_and_reloads_the_engine(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        engine = harness.driver.engine
        with pytest.raises(MeshError, match="ZeroDivisionError"):
            await harness.driver.request(Seal)
        assert await harness.submit() == 1
        assert harness.driver.engine is not engine


async def test_a_peers_fault_ends_its_link_only(autojump_clock: object) -> None:
    async with running() as harness:
        engine = harness.driver.engine
        await harness.driver.inbox.put(Received(3, b"bad"))
        await harness.driver.inbox.put(Received(4, b"good"))
        await trio.sleep(1)
        assert harness.links.done == [("disconnect", 3, "protocol_violation"), ("send", 4, b"good")]
        assert harness.driver.engine is engine


async def test_refusal_affects_only_its_request(autojump_clock: object) -> None:
    async with running() as harness:
        engine = harness.driver.engine
        with pytest.raises(Denied):
            await harness.submit(level="denied")
        assert await harness.submit() == 1
        assert harness.driver.engine is engine


async def test_missing_reply_is_an_unknown_outcome(autojump_clock: object) -> None:
    async with running() as harness:
        with pytest.raises(Unknown):
            await harness.driver.request(SyncNow, timeout_s=5)
        assert len(harness.driver.requests) == 0


async def test_request_cancelled_early_is_never_run(autojump_clock: object) -> None:
    harness = bench()
    with pytest.raises(MeshError, match="too busy"):
        await harness.driver.request(lambda n: Submit(n, ()), timeout_s=5)
    async with trio.open_nursery() as nursery:
        await nursery.start(harness.driver.run)
        await trio.sleep(1)
        assert harness.driver.engine.count == 0
        nursery.cancel_scope.cancel()


async def test_pending_requests_are_bounded(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requests_module, "REQUESTS_MAX", 2)
    harness = bench()
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as asking:
            for _ in range(2):
                asking.start_soon(harness.submit)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(BackPressure, match="2 requests are already waiting"):
                await harness.submit()
            await nursery.start(harness.driver.run)
        assert await harness.submit() == 3
        nursery.cancel_scope.cancel()


async def test_stopping_answers_all_requests(autojump_clock: object) -> None:
    harness = bench()
    async with trio.open_nursery() as nursery:
        await nursery.start(harness.driver.run)

        async def ask() -> None:
            with pytest.raises(Unknown):
                await harness.driver.request(SyncNow)

        async with trio.open_nursery() as asking:
            asking.start_soon(ask)
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
    with pytest.raises(MeshError, match="stopping"):
        await harness.submit()


async def test_inputs_queued_during_a_stall_are_processed_before_timeouts() -> None:
    """Regression: after a 20 s commit, a node dropped all peers whose replies were in its inbox."""
    harness = bench()
    harness.driver.engine.deadline = 0
    await harness.driver.inbox.put(Received(1, b"the answer"))
    async with trio.open_nursery() as nursery:
        await nursery.start(harness.driver.run)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert harness.driver.engine.handled == [Received(1, b"the answer"), Tick()]


async def test_deadline_produces_one_tick(autojump_clock: object) -> None:
    async with running() as harness:
        engine = harness.driver.engine
        start = int(trio.current_time() * 1000)
        engine.deadline = start + 500
        engine.period_ms = 1_000
        await harness.driver.inbox.put(Found(("h", 1), "test"))
        await trio.sleep(10)
        assert len(engine.ticks) == 10
        assert all(0 <= at - (start + 500 + 1000 * i) <= 50 for i, at in enumerate(engine.ticks))


async def test_a_deadline_that_never_moves_is_no_busy_loop(autojump_clock: object) -> None:
    async with running() as harness:
        engine = harness.driver.engine

        harness.driver.engine.deadline = 0
        engine.period_ms = -1_000_000_000
        await harness.driver.inbox.put(Found(("h", 1), "test"))
        await trio.sleep(1)
        assert len(engine.ticks) <= 200


async def test_full_inbox_blocks_the_sender(autojump_clock: object) -> None:
    harness = bench()
    harness.driver.inbox.items_max = 3
    for _ in range(3):
        await harness.driver.inbox.put(Found(("h", 1), "test"))
    with trio.move_on_after(1) as scope:
        await harness.driver.inbox.put(Found(("h", 2), "late"))
    assert scope.cancelled_caught
    assert len(harness.driver.inbox) == 3
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.driver.inbox.put, Found(("h", 3), "waits"))
        await nursery.start(harness.driver.run)
        await trio.sleep(1)
        assert len(harness.driver.engine.handled) == 4
        nursery.cancel_scope.cancel()


async def test_bytes_bound_the_inbox_too(autojump_clock: object) -> None:
    harness = bench()
    harness.driver.inbox.bytes_max = 100
    await harness.driver.inbox.put(Received(1, b"x" * 100))
    with trio.move_on_after(1) as scope:
        await harness.driver.inbox.put(Received(1, b""))
    assert scope.cancelled_caught


async def test_engine_is_notified_once_of_a_full_link_until_it_drains(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        harness.links.is_full = True
        for data in (b"one", b"two"):
            await harness.driver.inbox.put(Received(3, data))
            await trio.sleep(1)
        handled = harness.driver.engine.handled
        assert [i for i in handled if isinstance(i, OutboxFull)] == [OutboxFull(3)]
        await harness.driver.inbox.put(OutboxDrained(3))
        await harness.driver.inbox.put(Received(3, b"three"))
        await trio.sleep(1)
        assert [i for i in handled if isinstance(i, OutboxFull)] == [OutboxFull(3)] * 2


async def test_closed_links_are_not_tracked_as_full(autojump_clock: object) -> None:
    async with running() as harness:
        harness.driver._links = Endpoint.of(1).links
        # A peer that sends a message and disconnects at once is gone before it can be answered.
        for number in range(1, 4):
            await harness.driver.inbox.put(Received(number, b"hello"))
            await harness.driver.inbox.put(LinkClosed(number, "gone"))
            await trio.sleep(1)
        assert not harness.driver._full
        harness.driver._links, harness.links.is_full = harness.links, True
        await harness.driver.inbox.put(Received(9, b"hello"))
        await trio.sleep(1)
        harness.links.next_number = 10
        harness.store.broken = DISK_FULL
        with pytest.raises(StorageError):
            await harness.submit()
        harness.store.broken = None
        await trio.sleep(1)
        assert not harness.driver._full, "those of the engine from before are reset"


async def test_answered_caller_runs_before_the_next_batch(autojump_clock: object) -> None:
    """A caller reads its own committed write, without any uncommitted write of another caller."""
    async with running() as harness:
        harness.store.during = lambda: harness.driver.inbox.push(Received(3, b"of the next batch"))
        for _ in range(20):
            await harness.submit()
            assert not [i for i in harness.driver.engine.handled if isinstance(i, Received)]
            await trio.sleep(1)
            assert harness.driver.engine.handled.pop() == Received(3, b"of the next batch")


async def test_corruption_found_right_after_a_batch_is_repaired_without_another_input(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        await harness.submit()
        corrupt = harness.driver.engine
        harness.driver.distrust(MeshError("corrupt"))
        with trio.fail_after(1):
            await harness.driver.settled()
        assert harness.driver.engine is not corrupt
