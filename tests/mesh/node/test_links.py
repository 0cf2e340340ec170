"""Links over memory streams and loopback: liveness, limits and fault isolation."""

from __future__ import annotations

import math
from contextlib import suppress

import pytest
import trio
import trio.testing

from mesh.channel import HandshakeFailed
from mesh.core.inputs import (
    Congested,
    DialFailed,
    LinkClosed,
    LinkOpened,
    OutboxDrained,
    Received,
)
from mesh.core.limits import (
    KEEPALIVE_TIMEOUT_MS,
    MESSAGE_BYTES_MAX,
    OUTBOX_BYTES_MAX,
    REDIAL_MS_MIN,
)
from mesh.core.status_texts import NODE_STOPS
from mesh.node import links as links_module
from mesh.node.handshake import HANDSHAKE_MESSAGE_S_MAX, HANDSHAKE_S_MAX, run_handshake
from mesh.node.link import CLOSE_S_MAX, FIRST_MESSAGE_S_MAX, SLOW_SILENCE_S_MAX, STALL_S_MAX
from mesh.transport import tcp
from mesh.transport.rate_limit import HandshakeRateLimiter
from tests.mesh.node.helpers import MESH, Endpoint, keys, signer
from tests.mesh.node.wires import Wire, throttle, two_endpoints, wired


async def test_messages_arrive_whole_and_in_order() -> None:
    async with two_endpoints() as (a, b, address):
        a.links.connect(address, signer(2).public)
        opened = await a.first(LinkOpened)
        accepted = await b.first(LinkOpened)
        assert (opened.peer, opened.outbound, opened.address) == (signer(2).public, True, address)
        assert (accepted.peer, accepted.outbound, accepted.address) == (
            signer(1).public,
            False,
            None,
        )
        assert opened.handshake_hash == accepted.handshake_hash
        messages = [b"", b"x", b"y" * MESSAGE_BYTES_MAX, b"z" * 70_000]
        for data in messages:
            assert a.say(opened.link, data)
            assert b.say(accepted.link, data)
        await b.first(Received, len(messages))
        await a.first(Received, len(messages))
        assert [i.data for i in b.all(Received)] == messages
        assert [i.data for i in a.all(Received)] == messages


async def test_close_reason_reaches_both_sides() -> None:
    async with two_endpoints() as (a, b, address):
        a.links.connect(address, None)
        opened = await a.first(LinkOpened)
        await b.first(LinkOpened)
        a.say(opened.link, b"last words")
        a.links.disconnect(opened.link, "goodbye")
        assert (await b.first(LinkClosed)).reason == "closed by the peer: goodbye"
        assert (await a.first(LinkClosed)).reason == "goodbye"
        assert [i.data for i in b.all(Received)] == [b"last words"]
        assert not a.links.open
        assert not b.links.open


async def test_messages_sent_before_close_reach_the_engine() -> None:
    """The peer's last message explains the close, and arrives even while this side is sending."""
    async with two_endpoints() as (a, b, address):
        a.links.connect(address, None)
        opened = await a.first(LinkOpened)
        accepted = await b.first(LinkOpened)
        a.gate = trio.Event()
        b.say(accepted.link, b"last words")
        b.links.disconnect(accepted.link, "goodbye")
        await trio.sleep(0.1)
        a.say(opened.link, b"too late")
        await trio.sleep(0.1)
        a.gate.set()
        assert (await a.first(LinkClosed)).reason == "closed by the peer: goodbye"
        assert [i.data for i in a.all(Received)] == [b"last words"]


@pytest.mark.parametrize(
    ("numbers", "meshes", "expected"),
    [
        ((1, 2), (MESH, b"o" * 32), None),
        ((1, 2), (MESH, MESH), signer(3).public),
        ((1, 1), (MESH, MESH), None),
    ],
    ids=["another mesh", "another node", "a copy of its home"],
)
async def test_a_wrong_peer_is_a_failed_dial(
    numbers: tuple[int, int], meshes: tuple[bytes, bytes], expected: bytes | None
) -> None:
    async with two_endpoints(numbers=numbers, meshes=meshes) as (a, b, address):
        a.links.connect(address, expected)
        failed = await a.first(DialFailed)
        assert (failed.address, failed.is_other) == (address, expected is not None)
        await trio.sleep(0.05)
        assert not a.all(LinkOpened)
        assert not b.all(LinkOpened)
        assert not b.links.open


async def test_no_listener_is_a_failed_dial() -> None:
    listeners = await tcp.bind([("127.0.0.1", 0)])
    (address,) = tcp.bound_addresses(listeners)
    await listeners[0].aclose()
    end = Endpoint.of(1)
    async with trio.open_nursery() as nursery:
        await nursery.start(end.links.run, [])
        end.links.connect(address, None)
        assert "refused" in (await end.first(DialFailed)).reason.lower()
        nursery.cancel_scope.cancel()


async def test_garbage_ends_only_its_own_connection() -> None:
    async with two_endpoints() as (a, b, address):
        a.links.connect(address, None)
        opened = await a.first(LinkOpened)
        for garbage in (b"GET / HTTP/1.1\r\n\r\n", b"\x00\x20" + bytes(32), b"\xff" * 5000):
            stream = await trio.open_tcp_stream(*address)
            with trio.fail_after(5):
                try:
                    await stream.send_all(garbage)
                    while await stream.receive_some():
                        pass
                except trio.BrokenResourceError:
                    pass
            await stream.aclose()
        a.say(opened.link, b"still here")
        assert (await b.first(Received)).data == b"still here"
        assert [line.event for line in b.lines] == ["link.opened", *["link.refused"] * 3]


async def test_rate_limited_caller_is_dropped_and_admitted_on_redial() -> None:
    """The caller sees a failed dial, and retries with backoff."""
    async with two_endpoints() as (a, b, address):
        now_s = 0.0
        b.links.rate_limiter = HandshakeRateLimiter(lambda: now_s)
        while b.links.rate_limiter.admits("127.0.0.1"):
            pass
        refused = b.links.rate_limiter.refused
        a.links.connect(address, signer(2).public)
        failed = await a.first(DialFailed)
        assert (failed.address, b.links.rate_limiter.refused) == (address, refused + 1)
        # Or a connection reset, if its first message crossed with the close.
        assert "closed during" in failed.reason or "reset" in failed.reason.lower()
        assert [line.event for line in b.lines] == ["link.refused"]
        assert dict(b.lines[0].fields)["reason"] == "too many connection attempts in a short time"
        now_s += REDIAL_MS_MIN / 1000
        a.links.connect(address, signer(2).public)
        await a.first(LinkOpened)
        await b.first(LinkOpened)


async def test_a_refused_flood_computes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    end = Endpoint.of(2)
    end.links.rate_limiter = HandshakeRateLimiter(lambda: 0.0)
    while end.links.rate_limiter.admits("10.0.0.1"):
        pass
    monkeypatch.setattr(links_module, "run_handshake", None)
    for _ in range(100):
        local, remote = trio.testing.memory_stream_pair()
        await local.send_all(bytes(64))
        await end.links.serve_stream(remote, ("10.0.0.1", 1))
        with pytest.raises(trio.BrokenResourceError):
            await local.send_all(b"x")
    assert len(end.links.gate) == 0
    assert not end.inputs


# Over memory streams, in virtual time.


async def test_unresponsive_peer_is_closed(autojump_clock: object) -> None:
    async with wired() as wire:
        wire.b.say(wire.b.all(LinkOpened)[0].link, b"hello")
        await trio.sleep(FIRST_MESSAGE_S_MAX - 1)
        assert not wire.b.all(LinkClosed)
        await trio.sleep(2)
        assert "no message" in wire.b.all(LinkClosed)[0].reason


async def test_full_table_drops_a_caller_that_sent_nothing(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(links_module, "OPEN_LINKS_MAX", 1)
    async with wired() as wire:
        late = Wire()
        late.b = wire.b
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: late.serve(late.a, late.near, outbound=True))
            nursery.start_soon(lambda: late.serve(late.b, late.far, outbound=False))
            await late.a.first(LinkClosed)
        assert wire.b.all(LinkClosed)
        assert len(wire.b.all(LinkOpened)) == 1
        assert not wire.b.links.open


async def test_peer_that_reads_nothing_is_closed_within_the_memory_limit(
    autojump_clock: object,
) -> None:
    async with wired() as wire:

        async def stuck(data: object) -> None:
            await trio.sleep_forever()

        wire.near.send_all = stuck
        number = wire.a.all(LinkOpened)[0].link
        link = wire.a.links.open[number]
        sent = [wire.a.links.send(number, b"x" * 100_000) for _ in range(100)]
        wire.a.links.flush()
        assert not all(sent)
        assert link.outbox_bytes <= OUTBOX_BYTES_MAX
        await trio.sleep(STALL_S_MAX + 1)
        (closed,) = wire.a.all(LinkClosed)
        assert "dropped" in closed.reason


async def test_engine_is_notified_when_a_full_outbox_drains(autojump_clock: object) -> None:
    async with wired() as wire:
        number = wire.a.all(LinkOpened)[0].link
        sent = [wire.a.links.send(number, b"x" * 100_000) for _ in range(60)]
        wire.a.links.flush()
        assert sent.count(False) > 0
        await trio.sleep(1)
        assert wire.a.all(OutboxDrained) == [OutboxDrained(number)]
        assert len(wire.b.all(Received)) == sent.count(True)


async def test_caller_that_sends_nothing_is_dropped(autojump_clock: object) -> None:
    end = Endpoint.of(1)
    local, remote = trio.testing.memory_stream_pair()
    started = trio.current_time()
    await end.links.serve_stream(remote, ("10.0.0.9", 9))
    assert trio.current_time() - started == pytest.approx(HANDSHAKE_MESSAGE_S_MAX)
    assert await local.receive_some() == b""
    assert len(end.links.gate) == 0


@pytest.mark.parametrize(
    "pause_s", [HANDSHAKE_MESSAGE_S_MAX - 0.01, HANDSHAKE_MESSAGE_S_MAX + 0.01]
)
async def test_each_message_of_a_caller_has_a_timeout(
    autojump_clock: object, pause_s: float
) -> None:
    """Each message may use the whole timeout; exceeding it closes the connection."""
    end, second = Endpoint.of(1), keys(2).channel(outbound=True)
    local, remote = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(end.links.serve_stream, remote, ("10.0.0.9", 9))
        await trio.sleep(HANDSHAKE_MESSAGE_S_MAX - 0.01)
        await local.send_all(second.take_output())
        second.receive(bytes(await local.receive_some()))
        await trio.sleep(pause_s)
        with suppress(trio.BrokenResourceError):
            await local.send_all(second.take_output())
        await trio.sleep(0.1)
        assert bool(end.all(LinkOpened)) == (pause_s < HANDSHAKE_MESSAGE_S_MAX)
        nursery.cancel_scope.cancel()


async def test_trickled_message_does_not_extend_the_timeout(autojump_clock: object) -> None:
    end = Endpoint.of(1)
    local, remote = trio.testing.memory_stream_pair()
    started = trio.current_time()

    async def drip() -> None:
        with suppress(trio.BrokenResourceError):
            await local.send_all((32).to_bytes(2, "big"))
            while True:
                await local.send_all(b"x")
                await trio.sleep(HANDSHAKE_MESSAGE_S_MAX / 4)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(drip)
        await end.links.serve_stream(remote, ("10.0.0.9", 9))
        assert trio.current_time() - started == pytest.approx(HANDSHAKE_MESSAGE_S_MAX)


async def test_dialled_peer_gets_the_full_handshake_timeout(autojump_clock: object) -> None:
    """The dialled engine may be busy, so the dialler waits longer than an acceptor would."""
    local, _remote = trio.testing.memory_stream_pair()
    started = trio.current_time()
    with pytest.raises(HandshakeFailed, match="no handshake within 5 s"):
        await run_handshake(local, keys(1).channel(outbound=True), keys(1), expected=None)
    assert trio.current_time() - started == pytest.approx(HANDSHAKE_S_MAX)


async def test_closing_all_is_bounded_even_if_nobody_answers(autojump_clock: object) -> None:
    async with wired() as wire:
        wire.cut()
        started = trio.current_time()
        await wire.a.links.close_all("stopping")
        assert not wire.a.links.open
        assert trio.current_time() - started <= CLOSE_S_MAX + 1


async def test_no_links_are_made_while_paused(autojump_clock: object) -> None:
    end = Endpoint.of(1)
    end.links.is_paused = True
    local, remote = trio.testing.memory_stream_pair()
    await end.links.serve_stream(remote, ("10.0.0.9", 9))
    assert await local.receive_some() == b""
    assert end.inputs == []


def test_static_keys_are_fresh_and_not_shown() -> None:
    first, second = keys(1), keys(1)
    assert first.payload != second.payload
    assert "static_key" not in repr(first)


@pytest.mark.parametrize("dialler_sends", [True, False])
async def test_a_link_stays_open_while_a_message_crawls_over_it(
    autojump_clock: object, dialler_sends: bool
) -> None:
    async with wired() as wire:
        wire.greet()
        sender, receiver = (wire.a, wire.b) if dialler_sends else (wire.b, wire.a)
        throttle(wire.near if dialler_sends else wire.far)
        sender.say(sender.all(LinkOpened)[0].link, bytes(MESSAGE_BYTES_MAX))
        await trio.sleep(100)
        assert len(receiver.all(Received)[-1].data) == MESSAGE_BYTES_MAX
        assert not sender.all(LinkClosed) + receiver.all(LinkClosed)
        assert {it.is_receiving for it in receiver.all(Congested)} == {True}
        assert {it.is_receiving for it in sender.all(Congested)} == {False}
        reports = len(sender.all(Congested)), len(receiver.all(Congested))
        assert min(reports) > 30
        await trio.sleep(60)
        assert (len(sender.all(Congested)), len(receiver.all(Congested))) == reports


async def test_a_busy_fast_link_is_not_congested(autojump_clock: object) -> None:
    async with wired() as wire:
        for _ in range(100):
            for end in (wire.a, wire.b):
                end.say(end.all(LinkOpened)[0].link, bytes(100_000))
            await trio.sleep(0.3)
        assert len(wire.a.all(Received)) == 100
        assert not wire.a.all(Congested) + wire.b.all(Congested)


@pytest.mark.parametrize("lost_after_s", [0.5, 5])
@pytest.mark.parametrize("dialler_sends", [True, False])
async def test_a_slow_link_outlasts_the_wait_for_a_lost_segment(
    autojump_clock: object, dialler_sends: bool, lost_after_s: float
) -> None:
    async with wired() as wire:
        wire.greet()
        sender, receiver = (wire.a, wire.b) if dialler_sends else (wire.b, wire.a)
        line = throttle(wire.near if dialler_sends else wire.far)
        sender.say(sender.all(LinkOpened)[0].link, bytes(300_000))
        await trio.sleep(lost_after_s)
        line.stalls_until_s = trio.current_time() + 12
        await trio.sleep(40)
        assert not sender.all(LinkClosed) + receiver.all(LinkClosed)
        assert len(receiver.all(Received)[-1].data) == 300_000


@pytest.mark.parametrize(
    ("bytes_per_s", "size", "closed_after_s"),
    [
        (12_500, 300_000, SLOW_SILENCE_S_MAX),
        (12_500, 40_000, KEEPALIVE_TIMEOUT_MS / 1000),
        (200_000, MESSAGE_BYTES_MAX, KEEPALIVE_TIMEOUT_MS / 1000),
    ],
    ids=["inside a slow message", "after a slow message", "inside a fast message"],
)
async def test_only_a_slow_message_prolongs_the_wait_for_a_silent_peer(
    autojump_clock: object, bytes_per_s: int, size: int, closed_after_s: float
) -> None:
    async with wired() as wire:
        wire.greet()
        line = throttle(wire.near, bytes_per_s)
        (link,) = wire.b.links.open.values()
        wire.a.say(wire.a.all(LinkOpened)[0].link, bytes(size))
        await trio.sleep(3.5)
        line.stalls_until_s = math.inf
        await trio.sleep_until(link.received_s + closed_after_s - 0.1)
        assert not wire.b.all(LinkClosed)
        await trio.sleep(0.2)
        (closed,) = wire.b.all(LinkClosed)
        assert closed.reason == f"no message for {closed_after_s:g} s"
        assert not (await wire.a.first(LinkClosed)).has_hung_up


@pytest.mark.parametrize(("route", "has_hung_up"), [("direct", True), ("http://relay", False)])
async def test_a_cut_connection_is_a_hang_up_only_if_it_is_direct(
    autojump_clock: object, route: str, has_hung_up: bool
) -> None:
    async with wired() as wire:
        wire.a.links.open[wire.a.all(LinkOpened)[0].link].route = route
        await wire.far.aclose()
        assert (await wire.a.first(LinkClosed)).has_hung_up == has_hung_up


@pytest.mark.parametrize(("reason", "has_hung_up"), [(NODE_STOPS, True), ("duplicate link", False)])
async def test_of_all_goodbyes_only_a_stop_is_a_hang_up(
    autojump_clock: object, reason: str, has_hung_up: bool
) -> None:
    async with wired() as wire:
        wire.b.links.disconnect(wire.b.all(LinkOpened)[0].link, reason)
        assert (await wire.a.first(LinkClosed)).has_hung_up == has_hung_up
        assert not (await wire.b.first(LinkClosed)).has_hung_up


async def test_a_cut_in_one_direction_is_no_hang_up(autojump_clock: object) -> None:
    async with wired() as wire:
        wire.greet()
        await trio.sleep(1)
        wire.cut(wire.near)
        await trio.sleep(10)
        (heard,), (deaf,) = wire.a.all(LinkClosed), wire.b.all(LinkClosed)
        assert not heard.has_hung_up and not deaf.has_hung_up
