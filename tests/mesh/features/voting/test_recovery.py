"""Voters and holders that are permanently gone, and voters that have lost their state."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.core.errors import Denied, NotFound, Precondition, Unavailable
from mesh.core.writes import ClaimTask
from mesh.features.voting.stuck import reachable
from mesh.features.voting.voters import claim_writes
from mesh.node.backup import back_up
from mesh.node.clock import wall_ms
from mesh.node.repair import repair_home
from mesh.node.restore import restore_home
from mesh.storage import Home
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import WAIT_S_MAX, Member, Members, mesh_of
from tests.mesh.features.voting.voters import claimed, three_voters
from tests.waiting import until

pytestmark = pytest.mark.integration


async def lose(mesh: Members, *members: Member) -> None:
    """Stop nodes, and wait until the founder has noticed."""
    keys = {member.node.node_key for member in members}
    for name in [member.node.name for member in members]:
        await mesh.close(name)
    await until(lambda: keys.isdisjoint(reachable(mesh.anna.node)))


async def recovered(member: Member, task: str) -> Any:
    """Recover a task; on a busy machine the voters may need longer than one request waits."""
    with trio.fail_after(WAIT_S_MAX):
        while True:
            try:
                return await member.do("voters_recover", node=task)
            except Unavailable:
                await trio.lowlevel.checkpoint()


def restore(home: Path) -> None:
    backup = home.with_name("backup")
    back_up(Home(home), backup, wall_ms())
    shutil.rmtree(home)
    restore_home(backup, home, wall_ms())


def damage_and_repair(home: Path) -> None:
    with Home(home).database_path.open("r+b") as database:
        database.seek(-4096, 2)
        database.write(b"\xff" * 4096)
    assert repair_home(Home(home)).aside is not None


@pytest.mark.parametrize("rebuild", [restore, damage_and_repair])
async def test_a_voter_with_a_rebuilt_database_abstains(tmp_path: Path, rebuild: Any) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        await anna.do("voters_add", who="anna", others=["bert"])
        first, second = [await anna.new(title, exclusive=True) for title in ("pay", "ship")]
        await mesh.agree(anna, bert)
        assert await claimed(anna, first)
        await lose(mesh, bert)
        rebuild(tmp_path / "bert")
        bert = await mesh.open("bert")
        await bert.node.find_all(anna.node.listen_addresses, "user")
        await until(lambda: bert.node.node_key in anna.node.hellos())

        with pytest.raises(Unavailable, match="no majority"):
            await anna.do("claim", node=second)
        for member in (anna, bert):
            listed = await member.do("voters_list")
            assert [voter["name"] for voter in listed["voters"] if voter["abstains"]] == ["bert"]
            assert not listed["can_decide"]
        swarm = await anna.new("crew", kind="swarm")
        with pytest.raises(Precondition, match="cannot vote"):
            await anna.do("voters_add", who="bert", under=swarm)


async def test_several_voters_are_added_together_or_not_at_all(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, _ = mesh.anna, await mesh.join("bert")
        with pytest.raises(NotFound):
            await anna.do("voters_add", who="anna", others=["nobody"])
        assert (await anna.do("voters_list"))["voters"] == []
        assert len((await anna.do("voters_add", who="anna", others=["bert"]))["voters"]) == 2
        assert (await anna.do("voters_remove", who="anna", others=["bert"]))["voters"] == []


async def test_the_claim_of_a_lost_holder_is_released(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = await three_voters(mesh)
        task = await anna.new("pay", exclusive=True)
        with pytest.raises(Precondition, match="not stuck"):
            await recovered(anna, task)
        await mesh.agree(anna, bert, carl)
        assert await claimed(carl, task)
        await mesh.agree(anna, bert, carl)
        with pytest.raises(Precondition, match="reachable"):
            await recovered(anna, task)
        await lose(mesh, carl)
        await until(lambda: len(reachable(bert.node)) == 2)

        (stuck,) = (await anna.do("voters_list"))["stuck"]
        assert (stuck["id"], stuck["cause"], stuck["waits_for"]) == (task, "holder_away", ["carl"])
        with pytest.raises(Denied):
            await recovered(bert, task)
        result = await recovered(anna, task)
        assert (result["action"], result["successor"]) == ("released", None)
        assert "may run twice" in result["warning"]
        await mesh.agree(anna, bert)
        assert await claimed(bert, task)


async def test_a_permit_without_a_claim_is_recovered(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        await anna.do("voters_add", who="anna")
        task = await anna.new("pay", exclusive=True)
        await mesh.agree(anna, bert)
        permit = None
        with trio.fail_after(WAIT_S_MAX):
            while permit is None:
                try:
                    permit = await claim_writes(bert.context, ClaimTask(id_bytes(task), 0))
                except Unavailable:
                    await trio.lowlevel.checkpoint()
        await lose(mesh, bert)

        assert not await claimed(anna, task)
        assert (await anna.do("voters_list"))["stuck"][0]["waits_for"] == ["bert"]
        result = await recovered(anna, task)
        assert result["removed_voters"] == []
        assert await claimed(anna, result["successor"]["id"])


async def test_without_a_majority_a_successor_inherits_the_dependants(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = await three_voters(mesh)
        task = await anna.new("pay", exclusive=True, priority="1", set=[["labels", "money"]])
        other = await anna.new("ship", exclusive=True)
        subtask = await anna.new("count", under=task)
        dependant = await anna.new("report", after=[task])
        await lose(mesh, bert, carl)

        result = await recovered(anna, task)
        assert sorted(result["removed_voters"]) == ["bert", "carl"]
        successor = await anna.do("show", node=result["successor"]["id"])
        assert (successor["title"], successor["decided_by"]) == ("pay", ["anna"])
        assert successor["fields"]["labels"] == ["money"]
        assert (successor["needed_by"], successor["waits_for"]) == ([dependant], [subtask])
        assert (await anna.do("show", node=task))["status"] == "cancelled"
        assert (await anna.do("show", node=dependant))["waits_for"] == [successor["id"]]
        # The new voters can decide, but not about a task that still belongs to the old ones.
        listed = await anna.do("voters_list")
        assert listed["can_decide"]
        assert [(task["id"], task["cause"]) for task in listed["stuck"]] == [(other, "no_majority")]

        await anna.do("done", node=subtask)
        assert await claimed(anna, successor["id"])
        await anna.do("done", node=successor["id"])
        assert (await anna.do("show", node=dependant))["waits_for"] == []
        with pytest.raises(Precondition, match="already cancelled"):
            await recovered(anna, task)
