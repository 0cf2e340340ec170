"""Fair scheduling of the inbox: one peer's flood cannot starve other peers or local writes."""

from __future__ import annotations

import trio
import trio.testing

from mesh.core.effects import Effect
from mesh.core.inputs import Found, Input, LinkClosed, Now, Received, Seal, Submit, SyncNow
from mesh.node.driver import Driver
from mesh.node.inbox import LINK_BYTES_MAX, LINK_ITEMS_MAX, Inbox
from tests.mesh.node.helpers import EchoEngine, bench


async def test_a_flood_of_one_link_delays_others_by_one_message_each() -> None:
    inbox = Inbox()
    for number in range(1_000):
        inbox.push(Received(1, b"flood %d" % number))
    await inbox.put(Received(2, b"honest"))
    await inbox.put(SyncNow(7))
    first = [inbox.pop() for _ in range(4)]
    assert Received(2, b"honest") in first
    assert SyncNow(7) in first


async def test_each_link_keeps_its_own_order() -> None:
    inbox = Inbox()
    sent = {link: [Received(link, b"%d" % n) for n in range(5 * link)] for link in (1, 2, 3)}
    for number in range(15):
        for items in sent.values():
            if number < len(items):
                await inbox.put(items[number])
    for link, items in sent.items():
        items.append(LinkClosed(link, "end"))  # type: ignore[arg-type]
        inbox.push(LinkClosed(link, "end"))
    received: dict[int, list[object]] = {1: [], 2: [], 3: []}
    while (item := inbox.pop()) is not None:
        received[item.link].append(item)  # type: ignore[union-attr]
    assert received == sent
    assert len(inbox) == 0
    assert not inbox.is_full


def spend(inbox: Inbox, count: int, costs_ms: dict[int, int]) -> list[int]:
    """Serve *count* items, each at its link's cost, and return their links in serving order."""
    served = []
    for _ in range(count):
        item = inbox.pop()
        assert isinstance(item, Received)
        served.append(item.link)
        inbox.charge(item, costs_ms[item.link])
    return served


async def test_expensive_sender_waits_until_others_have_had_equal_time() -> None:
    inbox = Inbox()
    for number in range(200):
        await inbox.put(Received(1 + number % 2, b""))
    served = spend(inbox, 84, {1: 40, 2: 1})
    assert served.count(1) <= 3


async def test_one_link_leaves_room_for_the_others() -> None:
    for data, items_max in (b"", LINK_ITEMS_MAX), (bytes(LINK_BYTES_MAX // 4), 4):
        inbox = Inbox()
        async with trio.open_nursery() as nursery:
            for _ in range(2 * LINK_ITEMS_MAX):
                nursery.start_soon(inbox.put, Received(1, data))
            await trio.testing.wait_all_tasks_blocked()
            assert len(inbox) == items_max
            assert not inbox.is_full
            await inbox.put(Received(2, b""))
            for _ in range(2 * LINK_ITEMS_MAX + 1):
                assert inbox.pop() is not None
                await trio.testing.wait_all_tasks_blocked()


async def test_returning_sender_gains_no_credit_and_keeps_its_debt() -> None:
    inbox = Inbox()
    for _ in range(100):
        await inbox.put(Received(2, b""))
    await inbox.put(Received(1, b""))
    assert sorted(spend(inbox, 2, {1: 40, 2: 1})) == [1, 2]
    # One at a time, so that its queue is empty in between.
    await inbox.put(Received(1, b""))
    assert set(spend(inbox, 30, {1: 40, 2: 1})) == {2}
    await inbox.put(Received(3, b""))
    await inbox.put(Received(3, b""))
    assert spend(inbox, 3, {2: 1, 3: 10}).count(3) == 1


def test_a_periodic_snapshot_does_not_put_local_calls_behind_the_peers() -> None:
    inbox = Inbox()
    inbox.push(Seal(1, is_snapshot_only=True))
    for _ in range(100):
        inbox.push(Received(1, b""))
    inbox.charge(inbox.pop(), 300)
    assert spend(inbox, 1, {1: 1}) == [1]
    inbox.push(SyncNow(2))
    assert SyncNow(2) in (inbox.pop(), inbox.pop())


async def test_requeued_message_is_first_regardless_of_its_source_usage() -> None:
    inbox = Inbox()
    for item in (SyncNow(1), SyncNow(2), Received(1, b"")):
        await inbox.put(item)
    first = inbox.pop()
    assert first == SyncNow(1)
    inbox.charge(first, 40)
    hint = Found(("10.0.0.1", 7000), "user")
    inbox.put_back((hint,))
    assert inbox.pop() == hint


async def test_driver_reports_engine_processing_time(autojump_clock: object) -> None:
    harness = bench()
    at_ms = 0

    class Slow(EchoEngine):
        def handle(self, input: Input, now: Now) -> list[Effect]:  # noqa: A002
            nonlocal at_ms
            at_ms += 40 if isinstance(input, Received) else 1
            return super().handle(input, now)

    engine = Slow(harness.store)
    driver: Driver[EchoEngine] = harness.driver
    driver.engine, driver._clock = engine, lambda: Now(at_ms, at_ms)

    async def flood() -> None:
        while True:
            await driver.inbox.put(Received(1, b"a small question"))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(flood)
        await trio.testing.wait_all_tasks_blocked()
        async with trio.open_nursery() as waiting:
            for _ in range(50):
                waiting.start_soon(harness.submit)
            await trio.testing.wait_all_tasks_blocked()
            await nursery.start(driver.run)
        writes = [at for at, item in enumerate(engine.handled) if isinstance(item, Submit)]
        assert len(writes) == 50
        assert writes[-1] <= 52, "two questions cost as much as all the writes"
        nursery.cancel_scope.cancel()
