"""Connection keepalives: one side pings, and both detect failure in time."""

from __future__ import annotations

import pytest
import trio

from mesh.core.inputs import LinkClosed, LinkOpened, Measured, Received
from mesh.core.limits import KEEPALIVE_TIMEOUT_MS
from mesh.node.link import MEASURE_S, PING_INTERVAL_S
from mesh.node.links import Keepalive
from tests.mesh.node.wires import throttle, wired


async def test_an_idle_link_stays_and_both_sides_measure_it(autojump_clock: object) -> None:
    async with wired() as wire:
        wire.greet()
        await trio.sleep(60)
        for end in (wire.a, wire.b):
            assert not end.all(LinkClosed)
            assert 60 / MEASURE_S - 1 <= len(end.all(Measured)) <= 60 / MEASURE_S + 1


async def test_periodic_ping_and_pong_keep_both_sides_alive(
    autojump_clock: object,
) -> None:
    async with wired() as wire:
        wire.greet()
        await trio.sleep(10)
        pings = []
        for end in (wire.a, wire.b):
            (link,) = end.links.open.values()
            before = link._pings_sent
            await trio.sleep(60)
            pings.append(link._pings_sent - before)
        pings_sent, pongs = pings
        assert 60 / PING_INTERVAL_S - 1 <= pings_sent <= 60 / PING_INTERVAL_S + 1
        assert pongs <= 60 / MEASURE_S + 1


async def test_side_that_gets_traffic_but_no_pings_sends_its_own(autojump_clock: object) -> None:
    """Earlier versions do not ping a peer that sends traffic, so the link would time out."""
    async with wired() as wire:
        wire.greet()
        (caller,) = wire.a.links.open.values()
        caller.outbound = False
        (called,) = wire.b.links.open.values()
        for _ in range(600):
            called.send(b"news")
            called.flush()
            await trio.sleep(0.1)
        assert not wire.b.all(LinkClosed)
        assert called.rtt_ms is not None


async def test_one_timer_checks_all_links(autojump_clock: object) -> None:
    """A process without links is never woken, and one with links only at whole seconds."""
    keepalive, checks = Keepalive({}), []

    class Quiet:
        def check_liveness(self, now_s: float) -> float:
            checks.append(now_s)
            return now_s // 1 + 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keepalive.run)
        await trio.sleep(100.5)
        assert not checks
        keepalive.links = {number: Quiet() for number in range(3)}
        keepalive.opened()
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert checks == [100.5] * 3 + [101] * 3 + [102] * 3


async def test_silence_closes_a_link_in_time(autojump_clock: object) -> None:
    async with wired() as wire:
        await trio.sleep(10)
        wire.cut()
        await trio.sleep(KEEPALIVE_TIMEOUT_MS / 1000 + 0.1)
        assert wire.a.all(LinkClosed)
        assert wire.b.all(LinkClosed)
        assert "no message for" in wire.a.all(LinkClosed)[0].reason


async def test_an_engine_that_pauses_does_not_close_its_links(autojump_clock: object) -> None:
    async with wired() as wire:
        wire.greet()
        await trio.sleep(1)
        wire.b.gate = trio.Event()
        number = wire.a.all(LinkOpened)[0].link
        wire.a.say(number, b"one")
        await trio.sleep(30)
        assert not wire.a.all(LinkClosed)
        wire.b.gate.set()
        await trio.sleep(10)
        assert not wire.b.all(LinkClosed)
        assert [i.data for i in wire.b.all(Received)] == [b"hello", b"one"]


@pytest.mark.parametrize(("calm_s", "is_kept"), [(0, True), (70, False)])
async def test_a_peer_that_was_slow_lately_may_be_silent_for_longer(
    autojump_clock: object, calm_s: float, *, is_kept: bool
) -> None:
    async with wired() as wire:
        wire.greet()
        line = throttle(wire.far, bytes_per_s=10**9)
        await trio.sleep(2 * PING_INTERVAL_S - 0.1)
        line.stalls_until_s = trio.current_time() + 1.6
        await trio.sleep(2 + calm_s)
        line.stalls_until_s = trio.current_time() + 8
        await trio.sleep(10)
        assert bool(wire.a.all(LinkClosed)) != is_kept
