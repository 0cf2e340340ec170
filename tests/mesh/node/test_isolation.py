"""A failure in one link, dial or effect is isolated, even if it is an internal error."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from mesh.core.events import Event
from mesh.core.inputs import DialFailed, Input, LinkClosed, LinkOpened, Received
from mesh.node.handshake import run_handshake
from tests.mesh.node.helpers import Endpoint, event, running, signer

ADDRESS = ("10.0.0.1", 1)


class FaultyEndpoint(Endpoint):
    """An endpoint that raises an internal error on a trigger message."""

    async def put(self, item: Input) -> None:
        if isinstance(item, Received) and item.data == b"trip":
            raise RuntimeError("a mistake")
        await super().put(item)


async def dial(end: Endpoint, stream: trio.abc.Stream) -> None:
    channel = end.links.keys.channel(outbound=True)
    ready = await run_handshake(stream, channel, end.links.keys, expected=None)
    await end.links._serve(stream, channel, ready, outbound=True, address=ADDRESS)


async def test_internal_error_closes_only_its_link(autojump_clock: object) -> None:
    host, callers = FaultyEndpoint.of(9), [Endpoint.of(1), Endpoint.of(2)]
    async with trio.open_nursery() as nursery:
        for caller in callers:
            local, remote = trio.testing.memory_stream_pair()
            nursery.start_soon(dial, caller, local)
            nursery.start_soon(host.links.serve_stream, remote, ADDRESS)
            await caller.first(LinkOpened)
        await host.first(LinkOpened, 2)
        numbers = {opened.peer: opened.link for opened in host.all(LinkOpened)}
        callers[0].say(callers[0].all(LinkOpened)[0].link, b"trip")
        closed = await host.first(LinkClosed)
        assert closed.link == numbers[signer(1).public]
        assert closed.reason == "internal error: RuntimeError: a mistake"
        callers[1].say(callers[1].all(LinkOpened)[0].link, b"fine")
        assert (await host.first(Received)).data == b"fine"
        assert list(host.links.open) == [numbers[signer(2).public]]
        assert len(host.all(LinkClosed)) == 1
        nursery.cancel_scope.cancel()


async def test_error_in_a_handshake_closes_only_its_connection(
    autojump_clock: object,
) -> None:
    host = Endpoint.of(9)
    local, remote = trio.testing.memory_stream_pair()

    async def fail(_most: int) -> bytes:
        await trio.lowlevel.checkpoint()
        raise RuntimeError("a mistake")

    remote.receive_some = fail
    await host.links.serve_stream(remote, ADDRESS)
    (line,) = host.lines
    assert (line.event, dict(line.fields)["reason"]) == ("link.failed", "RuntimeError: a mistake")
    assert host.inputs == []
    with trio.fail_after(1):
        assert await local.receive_some() == b""


async def test_error_in_a_dial_is_a_failed_dial(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(_address: object) -> trio.SocketStream:
        await trio.lowlevel.checkpoint()
        raise RuntimeError("a mistake")

    monkeypatch.setattr("mesh.transport.tcp.dial", fail)
    host = Endpoint.of(9)
    async with trio.open_nursery() as nursery:
        await nursery.start(host.links.run, [])
        for number in (1, 2):
            host.links.connect(ADDRESS, None)
            failed = await host.first(DialFailed, number)
            assert failed == DialFailed(ADDRESS, "RuntimeError: a mistake")
        nursery.cancel_scope.cancel()


async def test_failing_effect_does_not_affect_others(autojump_clock: object) -> None:
    async with running() as harness:

        def fail(_events: tuple[Event, ...]) -> None:
            raise RuntimeError("a mistake")

        emit, harness.driver._emit = harness.driver._emit, fail
        assert await harness.submit() == 1
        (line,) = [line for line in harness.lines if line.event == "driver.effect_failed"]
        fields = dict(line.fields)
        assert (fields["error"], fields["effect"]) == ("RuntimeError: a mistake", "Emit")
        harness.driver._emit = emit
        assert await harness.submit() == 2
        assert harness.emitted == [event(2)]
        assert harness.driver.failure is None
