"""Unused quorum certificates of exclusive tasks do not block other claimants."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.core.errors import Conflict, Precondition, Unavailable
from mesh.core.inputs import Decide, Input, PassOn
from mesh.node.node import Node
from mesh.worknode.state.record import PERMITS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.voting.voters import claimed


async def test_incomplete_claim_leaves_the_task_available(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        await anna.do("voters_add", who=anna.node.node_key.hex())
        task = await anna.new("deploy", exclusive=True)
        await anna.do("gate_add", name="tests", run="true", on=task)
        with pytest.raises(Precondition, match="must be claimed before"):
            await anna.do("done", node=task)
        await mesh.agree(anna, bert)
        assert await claimed(bert, task)


async def test_a_task_is_shown_after_its_claim_has_lost_its_permit(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who=anna.node.node_key.hex())
        task = await anna.new("deploy", exclusive=True)
        assert await claimed(anna, task)
        await anna.do("release", node=task)
        # As if a revocation had undone the permit.
        del anna.node.replica.store.worknodes[id_bytes(task)].cells[PERMITS]

        shown = await anna.do("show", node=task)

        assert [it["outcome"] for it in shown["attempts"]] == ["lost"]


async def test_sessions_of_one_node_do_not_steal_each_others_claim(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        await anna.do("voters_add", who=anna.node.node_key.hex())
        task = await anna.new("deploy", exclusive=True)
        request, permits = Node.request, []

        async def request_then_compete(
            node: Node, make: Callable[[int], Input], **more: float
        ) -> object:
            response = await request(node, make, **more)
            if isinstance(make(0), Decide) and not permits:
                permits.append(response)
                # The first session has its quorum certificate, but has not written its claim yet.
                await other(anna)
            return response

        async def other(member: Member) -> None:
            with trio.fail_after(60), pytest.raises(Conflict):
                await member.do("claim", "second", node=task)

        monkeypatch.setattr(Node, "request", request_then_compete)
        assert (await anna.do("claim", "first", node=task))["claim"]["won"]
        await anna.do("release", "first", node=task)
        await mesh.agree(anna, bert)
        assert await claimed(bert, task)


async def two_tasks(anna: Member) -> tuple[str, str, bytes]:
    """Create two exclusive tasks with anna as sole voter; also return the first one's vote id."""
    await anna.do("voters_add", who=anna.node.node_key.hex())
    task, other = [await anna.new(title, exclusive=True) for title in ("pay", "ship")]
    record = anna.node.replica.store.worknodes.get(id_bytes(task))
    assert record is not None
    return task, other, record.seats[0].lot


async def test_voters_refuse_anonymous_and_impersonated_claims(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, key = mesh.anna, mesh.anna.node.node_key
        task, other, lot = await two_tasks(anna)

        async def refused(node: str, *keys: bytes) -> None:
            with pytest.raises(Unavailable):
                await anna.node.request(lambda n: PassOn(n, (key,), lot, id_bytes(node), keys))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(refused, other, key)
            await trio.testing.wait_all_tasks_blocked()
            await anna.do("voters_remove", who=key.hex())
            await refused(task)
        assert await claimed(anna, task)


async def test_claim_under_another_identity_is_refused(tmp_path: Path) -> None:
    """Otherwise a member that may claim one of the two tasks could block the other."""
    async with mesh_of(tmp_path) as mesh:
        anna, key = mesh.anna, mesh.anna.node.node_key
        task, other, lot = await two_tasks(anna)
        with pytest.raises(Unavailable):
            await anna.node.request(lambda n: Decide(n, (key,), lot, id_bytes(other), b"s", True))
        assert await claimed(anna, task)


async def test_disconnect_during_voting_blocks_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        await anna.do("voters_add", who=anna.node.node_key.hex())
        task = await anna.new("deploy", exclusive=True)
        request, scope = Node.request, trio.CancelScope()

        async def request_then_cancel(
            node: Node, make: Callable[[int], Input], **more: float
        ) -> object:
            response = await request(node, make, **more)
            if isinstance(make(0), Decide):
                scope.cancel()
                await trio.lowlevel.checkpoint()
            return response

        with monkeypatch.context() as patch, scope:
            patch.setattr(Node, "request", request_then_cancel)
            await anna.do("claim", node=task)
        if (await anna.do("show", node=task))["status"] == "claimed":
            await anna.do("release", node=task)
        await mesh.agree(anna, bert)
        assert await claimed(bert, task)
