"""A failed commit has no effects, is reported to every caller, and does not stop the node."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from capability.bodies import JOIN
from capability.ids import root_worknode
from capability.permissions import MEMBER
from mesh.core.effects import Reply
from mesh.core.errors import MeshError, StorageError
from mesh.core.events import Event
from mesh.core.inputs import LOCAL, IssueGrant, LinkOpened, Submit
from mesh.core.writes import Append, Create, Increment, SetRegister
from mesh.node.node import Node, open_node
from mesh.replica.write.writer import Submitted
from tests.crash.bench import LINK, Bench, running
from tests.crash.homes import LOOPBACK, converge, disk_full, found_mesh, invite, wait_until_member
from tests.crash.model import VisibleState
from tests.mesh.replica.world import TODAY_MS, node_of, seed
from tests.waiting import until

REQUESTS = 6
#: A commit of the test store takes twice as long.
HALF_A_COMMIT_S = 0.005


async def in_one_failing_batch(harness: Bench, *actions: Callable[[], Awaitable[None]]) -> None:
    """Queue all *actions* during a commit so that they form one batch, and fail its commit."""
    create = Create(harness.root, "task", nonce=b"first" + bytes(11))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.driver.request, lambda n: Submit(n, (create,)))
        await trio.sleep(HALF_A_COMMIT_S)
        assert harness.store.is_committing
        for action in actions:
            nursery.start_soon(action)
        await trio.sleep(2 * HALF_A_COMMIT_S)
        assert harness.store.is_committing
        harness.store.fail_next_commit()


async def ask_all(harness: Bench, outcomes: list[object]) -> None:
    """Submit a grant, and LOCAL and EVENTUAL writes of three sessions; collect the outcomes."""

    async def ask(kind: int) -> None:
        join = (seed("join"), JOIN, (harness.root,), MEMBER, 8, TODAY_MS + 86_400_000)
        create = Create(harness.root, "task", nonce=bytes([kind]) * 16)
        note, tick = Append(harness.root, 0, "notes", kind), Increment(harness.root, 1, "ticks", 1)
        try:
            match kind:
                case 0:
                    outcomes.append(await harness.driver.request(lambda n: IssueGrant(n, *join)))
                case 1:
                    outcomes.append(
                        await harness.driver.request(lambda n: Submit(n, (tick,), LOCAL))
                    )
                case 2:
                    outcomes.append(
                        await harness.driver.request(lambda n: Submit(n, (note,), session="a"))
                    )
                case _:
                    outcomes.append(await harness.driver.request(lambda n: Submit(n, (create,))))
        except MeshError as error:
            outcomes.append(error)

    async with trio.open_nursery() as nursery:
        for kind in range(REQUESTS):
            nursery.start_soon(ask, kind)


async def test_no_effect_of_a_failed_batch_happens(autojump_clock: object) -> None:
    async with running() as harness:
        await harness.link_up()
        other = node_of(harness.mesh, harness.peer, harness.mesh.grants)
        other.write(Create(harness.root, "task", nonce=b"p" * 16))
        engine = harness.driver.engine
        outcomes: list[object] = []

        async def ask() -> None:
            await ask_all(harness, outcomes)

        async def collect_events() -> None:
            harness.watch.seen.clear()
            await harness.receive(other.log()[-1])

        await in_one_failing_batch(harness, ask, collect_events)
        assert [type(item) for item in outcomes] == [StorageError] * REQUESTS
        await harness.settle()
        # The earlier write is complete: its entry, reply, event and push.
        answer, *others = [item for item in harness.watch.seen if isinstance(item, Reply)]
        assert others == []
        assert isinstance(answer.value, Submitted)
        own = [stored.entry.id for stored in harness.store.entries()][2:]
        assert own == [answer.value.entry]
        assert harness.watch.pushed == {answer.value.entry}
        assert harness.store.pending() == []
        (events,) = [item for item in harness.sent(tuple) if isinstance(item[0], Event)]
        assert harness.store.last_cursor() == len(events)
        assert harness.driver.engine is not engine
        assert harness.driver.engine.replica.counts()["worknodes"] == 1
        assert harness.watch.early == []


async def test_write_can_be_retried_after_a_failed_commit(autojump_clock: object) -> None:
    async with running() as harness:
        await harness.link_up()
        outcomes: list[object] = []
        await in_one_failing_batch(harness, partial(ask_all, harness, outcomes))
        assert all(isinstance(item, StorageError) for item in outcomes)
        await harness.settle()
        await ask_all(harness, outcomes)
        assert not any(isinstance(item, MeshError) for item in outcomes[REQUESTS:])
        replica = harness.driver.engine.replica
        assert replica.counts()["worknodes"] == 1 + REQUESTS - 3
        assert VisibleState(replica).total((harness.root.hex(), "ticks")) == 1
        assert replica.forked() == []
        assert harness.watch.early == []
        # A restart sees the same.
        state = replica.state_hash()
        assert harness.driver._load(harness.driver._clock()).replica.state_hash() == state


async def test_old_links_do_not_reach_the_rebuilt_engine(autojump_clock: object) -> None:
    async with running() as harness:
        await harness.link_up()
        harness.watch.next_number = LINK + 1
        await in_one_failing_batch(harness, partial(ask_all, harness, []))
        await harness.settle()
        other = node_of(harness.mesh, harness.peer, harness.mesh.grants)
        other.write(Create(harness.root, "task", nonce=b"p" * 16))
        await harness.receive(other.log()[-1])
        await harness.settle()
        assert harness.driver.engine.links == {}
        await harness.driver.inbox.put(
            LinkOpened(LINK + 1, harness.peer.public, False, None, b"h" * 32)
        )
        await harness.settle()
        assert list(harness.driver.engine.links) == [LINK + 1]


# A real disk that is full.


async def burst(node: Node, outcomes: list[object], *, bytes_each: int) -> None:
    root = root_worknode(node.mesh_id)

    async def write(number: int) -> None:
        create = Create(root, "task", nonce=os.urandom(16))
        note = Append(root, 0, "notes", os.urandom(bytes_each // 2).hex())
        level = LOCAL if number == 0 else "eventual"
        writes = (
            [SetRegister(root, 1, "big", "x" * bytes_each)] if level == LOCAL else [create, note]
        )
        try:
            outcomes.append(await node.submit(writes, level=level, session="a" * (number % 2)))
        except MeshError as error:
            outcomes.append(error)

    async with trio.open_nursery() as nursery:
        for number in range(8):
            nursery.start_soon(write, number)


async def test_a_full_disk_loses_nothing_and_shows_peers_nothing(tmp_path: Path) -> None:
    home = found_mesh(tmp_path / "a")
    options = {"listen": LOOPBACK, "mdns": False}
    async with open_node(home, **options) as alpha:
        await invite(alpha, tmp_path / "b")
        async with open_node(tmp_path / "b", **options, peers=alpha.listen_addresses) as beta:
            await wait_until_member(beta)
            first: list[object] = []
            await burst(alpha, first, bytes_each=100)
            assert not any(isinstance(item, MeshError) for item in first)
            await alpha.seal()
            agreed = await converge(alpha, beta)
            cursor = alpha._parts.driver._store.last_cursor()
            with disk_full(alpha):
                engine, refused = alpha._parts.driver.engine, list[object]()
                await burst(alpha, refused, bytes_each=30_000)
                assert [type(item) for item in refused] == [StorageError] * 8
                assert "full" in str(refused[0])
                await until(lambda: alpha._parts.driver.engine is not engine, pause_s=0.005)
                # Reads continue from what is on disk; a second batch may just have failed too.
                await alpha.settled()
                assert alpha.replica.state_hash() == agreed
                assert beta.replica.state_hash() == agreed
                assert alpha._parts.driver._store.last_cursor() == cursor
            await until(lambda: alpha.status()["writing"] == "ok", within_s=30)
            again: list[object] = []
            await burst(alpha, again, bytes_each=30_000)
            assert not any(isinstance(item, MeshError) for item in again)
            await alpha.seal()
            assert await converge(alpha, beta) != agreed
            assert alpha.replica.counts()["worknodes"] == 14
            assert alpha.replica.forked() == beta.replica.forked() == []


async def test_uncommitted_data_is_never_read(autojump_clock: object) -> None:
    """Neither while a commit is in progress, nor after it has failed."""
    async with running() as harness:
        seen: list[int] = []

        async def read() -> None:
            await harness.driver.readers.settled()
            assert not harness.store.is_committing
            seen.append(harness.driver.engine.replica.counts()["worknodes"])

        async def poll() -> None:
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(read)

        outcomes: list[object] = []
        await in_one_failing_batch(harness, partial(ask_all, harness, outcomes), poll)
        await harness.settle()
        # One earlier write was committed; those of the failed batch were never visible.
        assert seen == [1] * 3
        assert harness.driver.engine.replica.counts()["worknodes"] == 1
        await poll()
        assert seen == [1] * 6


async def test_reads_are_refused_while_the_disk_state_is_unknown(
    autojump_clock: object,
) -> None:
    async with running() as harness:
        load = harness.driver._load

        def refuse(now: object) -> Any:
            raise StorageError("the disk is gone", hint="look at it")

        harness.driver._load = refuse
        outcomes: list[object] = []
        await in_one_failing_batch(harness, partial(ask_all, harness, outcomes))
        with pytest.raises(StorageError, match="the disk is gone"):
            await harness.driver.readers.settled()
        harness.driver._load = load
        await trio.sleep(30)
        await harness.driver.readers.settled()
        assert harness.driver.engine.replica.counts()["worknodes"] == 1
