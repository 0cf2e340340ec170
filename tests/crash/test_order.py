"""No effect of a record is visible before the record is durable."""

from __future__ import annotations

import trio

from capability.bodies import JOIN
from capability.permissions import MEMBER
from mesh.core.effects import Effect, Reply
from mesh.core.inputs import LOCAL, IssueGrant, Seal, Submit, SyncNow
from mesh.core.writes import Append, Create, Increment
from mesh.engine.engine import Engine
from mesh.gossip.messages import Push
from mesh.node.driver import Driver
from tests.crash.bench import Bench, running
from tests.mesh.replica.world import TODAY_MS, node_of, seed

DAY_MS = 86_400_000


async def run_all_request_kinds(harness: Bench) -> None:
    """Submit all kinds of writes, a grant, peer entries and seals, together and one by one."""
    await harness.link_up()
    other = node_of(harness.mesh, harness.peer, harness.mesh.grants)

    async def submit(number: int, level: str = "eventual", session: str = "") -> None:
        create = Create(harness.root, "task", nonce=bytes([number]) * 16)
        await harness.driver.request(lambda n: Submit(n, (create,), session=session))
        writes = (Increment(harness.root, 0, "ticks", 1), Append(harness.root, 0, "notes", number))
        await harness.driver.request(lambda n: Submit(n, writes, level, session))

    async def grant() -> None:
        key, exp_ms = seed("join"), TODAY_MS + DAY_MS
        ask = (key, JOIN, (harness.root,), MEMBER, 8, exp_ms)
        await harness.driver.request(lambda n: IssueGrant(n, *ask))

    async def from_peer(number: int) -> None:
        other.write(Create(harness.root, "task", nonce=bytes([number]) * 16))
        await harness.receive(other.log()[-1])

    async with trio.open_nursery() as nursery:
        for number in range(8):
            nursery.start_soon(submit, number, LOCAL if number % 2 else "eventual")
            nursery.start_soon(from_peer, 100 + number)
        nursery.start_soon(submit, 50, "eventual", "agent")
        nursery.start_soon(grant)
        nursery.start_soon(harness.driver.request, SyncNow)
    await harness.driver.request(Seal)
    await harness.settle()


async def test_nothing_is_seen_before_it_is_on_disk(autojump_clock: object) -> None:
    async with running() as harness:
        await run_all_request_kinds(harness)
        assert harness.watch.early == []
        replies = harness.sent(Reply)
        assert len(replies) >= 20
        assert len(harness.sent(tuple)) >= 10
        own = [
            e.entry
            for e in harness.store.entries()
            if e.entry.header.author == harness.watch.author
        ]
        fresh = {entry.id for entry in own[2:]}
        assert harness.sent(Push)
        assert fresh <= harness.watch.pushed


class EffectsFirstDriver(Driver[Engine]):
    """A faulty driver that executes the effects before it commits."""

    async def _commit(self, effects: list[Effect]) -> None:
        self._execute_all(effects)
        await super()._commit(effects)


class EarlyReplyDriver(Driver[Engine]):
    """A faulty driver that replies while the commit is still in progress."""

    async def _commit(self, effects: list[Effect]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super()._commit, effects)
            await trio.sleep(0.005)
            self._execute_all([e for e in effects if isinstance(e, Reply)])


async def test_a_driver_that_does_not_wait_is_caught(autojump_clock: object) -> None:
    for kind in (EffectsFirstDriver, EarlyReplyDriver):
        async with running(kind) as harness:
            await run_all_request_kinds(harness)
            assert len(harness.watch.early) > 10, f"{kind.__name__} was not caught"
