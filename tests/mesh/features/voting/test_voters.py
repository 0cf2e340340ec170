"""Exclusive tasks have one holder at a time, even during a partition."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from capability.ops import NS_SELF, NS_WORK
from capability.permit import Permit, Voters, statement
from mesh.core.errors import MeshError, NotFound, Precondition, Unavailable, UsageError
from mesh.core.writes import AddToSet, ClaimTask, SetRegister
from mesh.features.voting.voters import CONFLICTS_MIN
from mesh.worknode.state.record import PERMITS, VOTERS
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.voting.voters import claimed, three_voters

pytestmark = pytest.mark.full


async def test_claimants_hold_the_task_one_after_another(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = await three_voters(mesh)
        result = await anna.do("voters_list")
        assert (len(result["voters"]), result["can_decide"]) == (3, True)
        task = await anna.new("deploy", exclusive=True)
        await mesh.agree(anna, bert, carl)
        assert sorted((await bert.do("show", node=task))["decided_by"]) == ["anna", "bert", "carl"]
        won: list[str] = []

        async def claim(member: Member) -> None:
            if await claimed(member, task):
                won.append(member.node.name)

        async with trio.open_nursery() as nursery:
            for member in (anna, bert, carl):
                nursery.start_soon(claim, member)
        assert len(won) == 1
        await mesh.agree(anna, bert, carl)
        holder = next(member for member in (anna, bert, carl) if member.node.name == won[0])
        other = next(member for member in (anna, bert, carl) if member.node.name != won[0])
        for voter in (anna, bert, carl):
            assert (await voter.do("show", node=task))["claim"][
                "node_id"
            ] == holder.node.node_key.hex()
        await holder.do("fail", node=task, reason="the server was down")
        await holder.do("redrive", node=task)
        await mesh.agree(anna, bert, carl)
        assert await claimed(other, task)
        assert (await other.do("done", node=task))["status"] == "completed"


async def test_minority_cannot_decide_but_continues_other_work(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, _, _ = await three_voters(mesh)
        task, other = await anna.new("pay", exclusive=True), await anna.new("write")
        await mesh.close("bert")
        await mesh.close("carl")
        started_s = trio.current_time()
        with pytest.raises(Unavailable, match="no majority"):
            await anna.do("claim", node=task)
        assert trio.current_time() - started_s < 10
        assert (await anna.do("show", node=task))["status"] == "pending"
        assert (await anna.do("claim", node=other))["claim"]["won"]
        assert not (await anna.do("voters_list"))["can_decide"]


async def test_claim_without_a_quorum_certificate_is_invalid_everywhere(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = await three_voters(mesh)
        task = id_bytes(await anna.new("pay", exclusive=True))
        await mesh.agree(anna, bert, carl)
        # A node that bypasses its own checks: it signs its own certificate and claims the task.
        record = anna.node.replica.store.worknodes.get(task)
        assert record is not None
        lot, key = Voters.decode(record.seats[0].voters).lot, bert.node.node_key
        signature = bert.node.replica.signer.sign(statement(lot, key, b"", 1))
        forged = Permit(1, ((key, signature),)).encode()
        await bert.node.submit(
            [AddToSet(task, NS_WORK, PERMITS[1], forged), ClaimTask(task, 0, attempt=1)]
        )
        # Only the task's creator can name its voters.
        mine = Voters(lot, (key,)).encode()
        with pytest.raises(MeshError):
            await bert.node.submit([SetRegister(task, NS_SELF, VOTERS[1], mine)])
        await mesh.agree(anna, bert, carl)
        for member in (anna, bert, carl):
            assert member.node.replica.store.task_state(task).holder is None


async def test_voters_must_be_configured_first(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        with pytest.raises(Precondition, match="no voters"):
            await anna.new("deploy", exclusive=True)
        with pytest.raises(NotFound):
            await anna.do("voters_add", who="nobody")
        await anna.do("voters_add", who=anna.node.node_key.hex()[:8])
        with pytest.raises(UsageError, match="cannot have a deduplication --key"):
            await anna.new("deploy", exclusive=True, key="x")
        with pytest.raises(UsageError, match="cannot be claimed"):
            await anna.new("deploy", exclusive=True, kind="document")
        # One voter is a majority of one.
        task = await anna.new("deploy", exclusive=True)
        assert (await anna.do("done", node=task))["status"] == "completed"
        result = await anna.do("voters_remove", who=anna.node.node_key.hex())
        assert result["voters"] == []


async def test_failed_leader_is_replaced(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        voters = await three_voters(mesh)
        anna = voters[0]
        first, second = [await anna.new(title, exclusive=True) for title in ("pay", "ship")]
        await mesh.agree(*voters)
        assert await claimed(anna, first)
        names = {
            voter["name"]: voter["leads"] for voter in (await anna.do("voters_list"))["voters"]
        }
        leader = next(name for name, leads in names.items() if leads)
        await mesh.close(leader)
        survivor = next(member for member in voters if member.node.name != leader)

        assert await claimed(survivor, second)


async def test_swarm_uses_voters_while_its_agents_contend(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("crew", kind="swarm", set=[["exclusive", "auto"]])
        await anna.do("voters_add", who=anna.node.node_key.hex())
        for number in range(CONFLICTS_MIN):
            result = await anna.do("show", node=await anna.new("calm", under=swarm))
            assert result["decided_by"] is None, "there has been no contention yet"
            # Two claims of the same attempt, as from partitioned machines.
            task = id_bytes(await anna.new(f"task {number}", under=swarm))
            for session in ("one", "two"):
                holder = anna.node.replica.store.task_state(task).holder
                claim = ClaimTask(task, 0, over=holder and holder.at, attempt=1)
                await anna.node.submit([claim], session=session)
            await anna.do("done", "one", node=id_text(task))
        view = await anna.do("show", node=await anna.new("next", under=swarm))
        assert view["decided_by"] == ["anna"]
        assert (
            view["fields"]["exclusive"]
            == f"{CONFLICTS_MIN} of the last {CONFLICTS_MIN} tasks were started twice"
        )
        await anna.do("update", node=swarm, set=[["exclusive", "never"]])
        assert (await anna.do("show", node=await anna.new("x", under=swarm)))["decided_by"] is None


async def test_unauthorized_claimant_does_not_block_others(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, carl = await three_voters(mesh)
        eve = await mesh.join("eve", role="observer")
        task = await anna.new("pay", exclusive=True)
        await mesh.agree(anna, bert, carl, eve)
        with pytest.raises(MeshError):
            await eve.do("claim", node=task)
        assert await claimed(bert, task)


async def change_voters(member: Member, operation: str, who: str) -> Any:
    """Change the voters, retrying until every task that can be handed over has been."""
    result = await member.do(operation, who=who)
    with trio.fail_after(60):
        while result["stay"] > 1:
            result = await member.do("voters_add", who="anna")
    return result


async def test_other_voters_take_over_the_open_tasks(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert, _ = await three_voters(mesh)
        task, held = [await anna.new(title, exclusive=True) for title in ("pay", "ship")]
        assert await claimed(anna, task)
        first = (await anna.do("show", node=task))["claim"]["token"]
        await anna.do("release", node=task)
        assert await claimed(anna, held)
        await anna.do("levels_set", field="live", level="consensus")
        dora = await mesh.join("dora")
        assert (await change_voters(anna, "voters_add", "dora"))["stay"] == 1
        result = await change_voters(anna, "voters_remove", "carl")
        assert {voter["name"] for voter in result["voters"]} == {"anna", "bert", "dora"}
        assert result["fields"] == [{"field": "live", "level": "consensus"}]
        # Most of the task's original voters are gone.
        await mesh.agree(anna, bert, dora)
        await mesh.close("bert")
        await mesh.close("carl")
        assert await claimed(dora, task)
        view = await dora.do("show", node=task)
        assert view["claim"]["token"] > first
        assert sorted(view["decided_by"]) == ["anna", "bert", "dora"]
