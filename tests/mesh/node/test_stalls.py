"""A process that has stood still blames neither its disk nor its peers."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from attrs import evolve
from trio.testing import MockClock, wait_all_tasks_blocked

from mesh.core.effects import Reply
from mesh.core.errors import Unavailable
from mesh.core.inputs import Seal
from mesh.features.monitoring import peer_down
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import run_check
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.readers import Readers
from mesh.node.requests import REQUEST_S_MAX, Requests
from mesh.node.setup import prepare_join
from mesh.node.stalls import Stalls
from tests.mesh.node.nodes import LOOPBACK, founded, ticket_from
from tests.waiting import until


async def stand_still(clock: MockClock, duration_s: float) -> None:
    await wait_all_tasks_blocked()
    clock.jump(duration_s)
    await wait_all_tasks_blocked()


async def run_for(clock: MockClock, duration_s: int) -> None:
    for _ in range(duration_s):
        await stand_still(clock, 1)


async def test_a_stall_in_a_commit_fails_no_reader_and_no_request(mock_clock: MockClock) -> None:
    readers, requests, queued = Readers(), Requests(), []

    async def put(item: object) -> None:
        queued.append(item)

    readers.close_barrier()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(readers.settled)
        nursery.start_soon(requests.ask, put, Seal)
        await stand_still(mock_clock, 10 * REQUEST_S_MAX)
        await run_for(mock_clock, 20)
        await readers.open_barrier()
        requests.answer(Reply(1))
    assert queued == [Seal(1)]


async def test_a_disk_that_hangs_is_still_blamed(autojump_clock: MockClock) -> None:
    readers = Readers()
    readers.close_barrier()
    with pytest.raises(Unavailable, match="has not responded"):
        await readers.settled()
    assert trio.current_time() == REQUEST_S_MAX


@pytest.mark.parametrize(("stall_s", "problems"), [(0, 1), (90, 0)])
async def test_a_stall_times_out_no_health_check(autojump_clock, stall_s, problems) -> None:
    delays_s = [1, 10]

    async def probe(*_: object) -> list[object]:
        delay_s = delays_s.pop()
        autojump_clock.jump(stall_s if delays_s else 0)
        await trio.sleep(delay_s)
        return []

    assert len(await run_check(None, evolve(CHECKS[-1], find=probe), "")) == problems


async def test_a_stall_restarts_only_the_timers_that_had_not_run_out(mock_clock) -> None:
    stalls = Stalls()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stalls.watch)
        await run_for(mock_clock, 70)
        assert stalls.has_witnessed(60, within_s=60)
        mock_clock.jump(90)
        assert not stalls.has_witnessed(60, within_s=100)
        assert stalls.has_witnessed(60, within_s=160)
        await run_for(mock_clock, 59)
        assert not stalls.has_witnessed(60, within_s=159)
        await run_for(mock_clock, 2)
        assert stalls.has_witnessed(60, within_s=161)
        assert not stalls.has_witnessed(60, within_s=59)
        nursery.cancel_scope.cancel()


async def test_no_peer_is_called_down_for_a_stall(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(peer_down, "_SHUTDOWN_REASON", "never sent")
    options = {"listen": LOOPBACK, "mdns": False, "beat_s": 0.2}
    async with open_node(founded(tmp_path / "a"), **options) as node:
        prepare_join(tmp_path / "b", (await ticket_from(node)).encode(), "b", wall_ms())
        async with open_node(tmp_path / "b", **options) as peer:
            await until(lambda: node.beats.last_beat(peer.node_key))
        await until(lambda: not node.beats.links)
        node.beats.heard[peer.node_key].heard_ms -= 90_000
        assert len(list(peer_down.down_peers(node))) == 1
        node.services.get(Stalls)._read_s = trio.current_time() - 90
        assert list(peer_down.down_peers(node)) == []
