"""Pairing over loopback, including a man-in-the-middle."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio

from mesh.channel import pairing as p
from mesh.core.errors import Denied, Unavailable
from mesh.core.inputs import Address
from mesh.node.pairing import ATTEMPTS_MAX, PairingChannel, PairingListener, PairingOffer
from mesh.transport import tcp

TICKET = "wnjoin-a-ticket"


class Screen:
    """Simulates the person at the joining machine, who sees codes and confirms or rejects them."""

    def __init__(self, answer: Callable[[str], Awaitable[bool]]) -> None:
        self.codes: list[str] = []
        self.seen = trio.Event()
        self._answer = answer

    async def __call__(self, mesh: str, by: str, code: str) -> bool:
        assert (mesh, by) == ("acme", "anna")
        self.codes.append(code)
        self.seen.set()
        return await self._answer(code)


async def yes(_: str) -> bool:
    return True


async def no(_: str) -> bool:
    return False


async def listening() -> tuple[list[trio.SocketListener], Address]:
    listeners = await tcp.bind([("127.0.0.1", 0)])
    return listeners, tcp.bound_addresses(listeners)[0]


async def test_matching_codes_admit_the_peer() -> None:
    screen, tickets = Screen(yes), []
    listeners, address = await listening()

    async def join() -> None:
        tickets.append(await PairingListener(screen).ticket(listeners))

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(join)
            offered = await PairingOffer.to(address, "carl", mesh="acme", by="anna")
            await screen.seen.wait()
            assert screen.codes == [offered.code]
            await offered.admit(TICKET)
    assert tickets == [TICKET]


async def test_man_in_the_middle_causes_different_codes() -> None:
    """The attacker has a channel to each side, and relays their messages."""
    screen = Screen(no)
    listeners, address = await listening()
    relay_listeners, relay_address = await listening()
    codes = []

    async def relay(stream: trio.SocketStream) -> None:
        async with stream, await tcp.dial(address) as other:
            member = await PairingChannel.begin(stream, outbound=False)
            newcomer = await PairingChannel.begin(other, outbound=True)
            _, mesh, by = await member.receive(p.OFFER)
            own = bytes(32)
            # The member's commitment is valid only for its own channel.
            await newcomer.send(p.OFFER, p.commitment(newcomer.handshake_hash, own), mesh, by)
            (nonce,) = await newcomer.receive(p.ANSWER)
            await member.send(p.ANSWER, nonce)
            await member.receive(p.REVEAL)
            await newcomer.send(p.REVEAL, own)
            assert not await other.receive_some(1)

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_denied, PairingListener(screen), listeners)
            nursery.start_soon(tcp.serve, relay_listeners, relay, nursery)
            for _ in range(ATTEMPTS_MAX):
                offered = await PairingOffer.to(relay_address, "carl", mesh="acme", by="anna")
                codes.append(offered.code)
                await screen.seen.wait()
                screen.seen = trio.Event()
                await offered.end()
            nursery.cancel_scope.cancel()
    assert len(screen.codes) == ATTEMPTS_MAX
    assert not set(codes) & set(screen.codes)


async def _denied(newcomer: PairingListener, listeners: list[trio.SocketListener]) -> None:
    with pytest.raises(Denied, match="not confirmed"):
        await newcomer.ticket(listeners)


async def test_code_guessing_is_limited() -> None:
    """The attacker learns the code before a person does, and disconnects if it is wrong."""
    screen = Screen(yes)
    listeners, address = await listening()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_denied, PairingListener(screen), listeners)
            for _ in range(ATTEMPTS_MAX):
                connection = await PairingChannel.begin(await tcp.dial(address), outbound=True)
                await connection.send(p.OFFER, bytes(32), "acme", "anna")
                await connection.receive(p.ANSWER)
                await connection.end()
    assert screen.codes == []
    with pytest.raises(Unavailable, match="does not respond"):
        await PairingOffer.to(address, "carl", mesh="acme", by="anna")


async def test_nonce_that_breaks_its_commitment_is_refused() -> None:
    screen = Screen(yes)
    listeners, address = await listening()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_denied, PairingListener(screen), listeners)
            for _ in range(ATTEMPTS_MAX):
                connection = await PairingChannel.begin(await tcp.dial(address), outbound=True)
                await connection.send(p.OFFER, bytes(32), "acme", "anna")
                await connection.receive(p.ANSWER)
                await connection.send(p.REVEAL, b"7" * 32)
                assert not await connection.stream.receive_some(1)
                await connection.end()
    assert screen.codes == []
