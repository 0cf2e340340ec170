"""Ephemeral and forgotten machines raise no alerts and drop off every peer list."""

from __future__ import annotations

from pathlib import Path

import pytest
from attrs import evolve

from mesh.core.errors import Denied
from mesh.features.monitoring import monitor, peer_down
from mesh.swarm.heartbeats import Beats
from tests.mesh.features.members import Member, Members, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A disconnected peer counts as down at once, and a stop looks like a crash."""
    for name, value in (
        ("DOWN_S", 30.0),
        ("RANK_DELAY_S", 0.0),
        ("_SHUTDOWN_REASON", "never sent"),
    ):
        monkeypatch.setattr(peer_down, name, value)
    monkeypatch.setattr(peer_down, "PRUNE_S", 0.05)
    monkeypatch.setattr(monitor, "CHECKS", ())


def age(beats: Beats, key: bytes) -> None:
    """Move the last sign of life an hour into the past."""
    beats.heard[key] = evolve(beats.heard[key], heard_ms=beats.heard[key].heard_ms - 3_600_000)


async def kill(mesh: Members, victim: Member, *others: Member) -> None:
    key = victim.node.node_key
    await until(lambda: all(key in other.node.hellos() for other in others))
    await mesh.close(victim.node.name)
    await until(lambda: all(key in other.node.peers_gone() for other in others))
    for other in others:
        age(other.node.beats, key)


def down(member: Member) -> set[str]:
    return {problem.subject for problem in peer_down.down_peers(member.node)}


async def names(member: Member) -> set[str]:
    return {peer["name"] for peer in await member.do("peers")}


async def test_an_ephemeral_machine_vanishes_quietly_and_may_return(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        runner = await mesh.join("runner", ephemeral=True, role="worker")
        key = runner.node.node_key
        assert (await anna.do("status"))["members"] == 3
        await kill(mesh, runner, anna, bert)
        assert down(anna) == down(bert) == set()
        for member in (anna, bert):
            mesh.nursery.start_soon(monitor.run_monitor, member.node, dict)
        await until(lambda: all(key not in member.node.peer_names() for member in (anna, bert)))
        assert (await bert.do("status"))["members"] == 2

        runner = await mesh.open("runner")
        await until(lambda: key in anna.node.hellos())
        assert await names(anna) == {"bert", "runner"}
        await kill(mesh, bert, anna, runner)
        assert down(anna) == down(runner) == {bert.node.node_key.hex()}
        (problem,) = peer_down.down_peers(runner.node)
        assert not peer_down.is_reporter(runner.node, problem)


async def test_an_administrator_makes_all_nodes_forget_a_member(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = mesh.anna, await mesh.join("bert"), await mesh.join("carl")
        key = carl.node.node_key
        mesh.nursery.start_soon(monitor.run_monitor, bert.node, dict)
        await kill(mesh, carl, anna, bert)
        assert down(bert) == {key.hex()}
        with pytest.raises(Denied):
            await bert.do("forget", peer="carl", everywhere=True)
        assert await names(bert) == {"anna", "carl"}

        await anna.do("forget", peer="carl")
        assert (await anna.do("forget", peer="carl", everywhere=True))["everywhere"]
        await until(lambda: key not in bert.node.peer_names())
        assert (down(bert), (await bert.do("status"))["members"]) == (set(), 2)

        # Once it has reconnected, it is no longer treated as forgotten.
        await mesh.open("carl")
        await until(lambda: key in bert.node.hellos())
        await mesh.close("carl")
        await until(lambda: key in bert.node.peers_gone())
        assert peer_down.departed(bert.node) == set()
