"""Per-field consistency levels: one of two concurrent writers gets a conflict."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from capability.decision import Decision, register_id, statement
from capability.keys import SeedSigner
from capability.ops import NS_PLAIN
from crdt.codec import encode
from mesh.core.errors import Conflict, Precondition, Unavailable, Unknown, UsageError
from mesh.core.inputs import Stands
from mesh.core.writes import AddToSet, SetMulti, SetRegister
from mesh.features.voting import field_writes
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.contention import TALLY_PREFIX, Tally
from mesh.worknode.system.levels import DECISIONS, level_of, stored_decisions
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.voting.voters import three_voters


async def try_update(member: Member, node: str, value: str, **more: object) -> bool:
    """Set the field `live` and return whether that won; retry while the voters are slow."""
    with trio.fail_after(60):
        while True:
            try:
                await member.do("update", node=node, set=[["live", value]], **more)
            except Conflict as conflict:
                # An earlier attempt may have succeeded without a response.
                return f"live is {value!r}" in conflict.message
            except Unavailable, Unknown:
                await trio.lowlevel.checkpoint()
            else:
                return True


async def live(member: Member, node: str) -> str:
    return str((await member.do("show", node=node))["fields"]["live"])


async def test_one_of_two_concurrent_writers_gets_a_conflict(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        voters = await three_voters(mesh)
        anna = voters[0]
        await anna.do("levels_set", field="live", level="consensus")
        release = await anna.new("shop", kind="project", set=[["live", "1.0"]])
        await mesh.agree(*voters)
        won: list[str] = []

        async def change(member: Member) -> None:
            if await try_update(member, release, member.node.name, expect=[["live", "1.0"]]):
                won.append(member.node.name)

        async with trio.open_nursery() as nursery:
            for member in voters:
                nursery.start_soon(change, member)
        assert len(won) == 1
        await mesh.agree(*voters)
        assert [await live(member, release) for member in voters] == won * 3
        # With two of three voters gone, this field cannot change, but other fields can.
        await mesh.close("bert")
        await mesh.close("carl")
        with pytest.raises((Unavailable, Unknown)) as refused:
            await anna.do("update", node=release, set=[["live", "3.0"]])
        assert refused.value.exit_code == 7
        await anna.do("update", node=release, set=[["notes", "alone"]])
        view = await anna.do("show", node=release)
        assert (view["fields"]["live"], view["fields"]["notes"]) == (won[0], "alone")
        assert not view["levels"]["live"]["can_decide"]


@asynccontextmanager
async def single_voter(folder: Path) -> AsyncIterator[Member]:
    """Yield one node that is its own only voter, and so a majority."""
    async with mesh_of(folder) as mesh:
        await mesh.anna.do("voters_add", who=mesh.anna.node.node_key.hex())
        yield mesh.anna


async def test_a_lock_is_taken_only_while_it_is_free(tmp_path: Path) -> None:
    async with single_voter(tmp_path) as anna:
        await anna.do("levels_set", field="project.on_call", level="consensus")
        shop = await anna.new("shop", kind="project")
        take = {"node": shop, "set": [["on_call", "one"]], "expect": [["on_call", ""]]}
        assert (await anna.do("update", **take))["fields"]["on_call"] == "one"
        with pytest.raises(Conflict, match="on_call is 'one', not empty"):
            await anna.do("update", **take)
        await anna.do("update", node=shop, set=[["on_call", ""]])
        assert (await anna.do("update", **take))["fields"]["on_call"] == "one", "it is free again"
        assert await try_update(anna, shop, "x"), "other fields need no vote"
        with pytest.raises(UsageError, match="exactly one field"):
            await anna.do("update", node=shop, set=[["live", "y"]], expect=[["live", "x"]])
        with pytest.raises(UsageError, match="has 303 bytes"):
            await anna.do("update", node=shop, set=[["on_call", "x" * 300]])
        history = [(row["did"], row["value"]) for row in await anna.do("history", node=shop)]
        assert ("decide", "one") in history


async def test_decision_is_logged_even_if_its_requester_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_voter(tmp_path) as anna:
        await anna.do("levels_set", field="live", level="consensus")
        shop, ask = await anna.new("shop", kind="project"), field_writes._request_decision
        with trio.CancelScope() as caller:

            async def decide_then_cancel(*args: Any) -> Stands:
                result = await ask(*args)
                caller.cancel()
                return result

            monkeypatch.setattr(field_writes, "_request_decision", decide_then_cancel)
            await anna.do("update", node=shop, set=[["live", "2"]])
        assert await live(anna, shop) == "2"


async def test_write_without_a_quorum_certificate_changes_nothing(tmp_path: Path) -> None:
    async with single_voter(tmp_path) as anna:
        await anna.do("levels_set", field="live", level="consensus")
        shop = await anna.new("shop", kind="project", set=[["live", "1"]])
        await anna.do("update", node=shop, set=[["live", "2"]])
        replica, node = anna.node.replica, id_bytes(shop)
        level = level_of(replica.store, node, "live")
        assert level is not None and level.voters is not None
        # A program that bypasses the operation: it writes the field and signs its own decision.
        signer = SeedSigner(b"s" * 32)
        register = register_id(level.voters.lot, node, NS_PLAIN, "live")
        signature = signer.sign(statement(register, 9, encode("3")))
        forged = Decision(NS_PLAIN, "live", "3", 9, ((signer.public, signature),)).encode()
        await anna.node.submit([SetRegister(node, NS_PLAIN, "live", "3")])
        await anna.node.submit([AddToSet(node, *DECISIONS[:2], forged)])
        assert await live(anna, shop) == "2"
        # Without the voters' level, the plain write takes effect; it stays when the level returns.
        assert await anna.do("levels_set", field="live", level="eventual") == []
        assert await live(anna, shop) == "3"
        await anna.do("levels_set", field="live", level="consensus")
        assert await live(anna, shop) == "3", "it was written in between"


async def test_new_voters_decide_after_the_level_is_set_again(tmp_path: Path) -> None:
    async with single_voter(tmp_path) as anna:
        (level,) = await anna.do("levels_set", field="live", level="consensus")
        assert (level["decided_by"], level["can_decide"], level["as_named"]) == (
            ["anna"],
            True,
            True,
        )
        await anna.do("voters_remove", who=anna.node.node_key.hex())
        (level,) = await anna.do("levels_list")
        assert (level["decided_by"], level["as_named"]) == (["anna"], False)


async def test_field_uses_voters_while_its_writers_contend(tmp_path: Path) -> None:
    async with single_voter(tmp_path) as anna:
        await anna.do("levels_set", field="live", level="auto")
        shop = await anna.new("shop", kind="project", set=[["live", "1"]])
        await anna.do("update", node=shop, set=[["live", "2"]])
        calm = (await anna.do("show", node=shop))["levels"]["live"]
        assert (calm["now"], calm["why"]) == (
            "eventual",
            "0 of the last 1 changes were concurrent with another",
        )
        contended = SetMulti(
            id_bytes(shop), NS_PLAIN, TALLY_PREFIX + "live", Tally(20, 3).to_value()
        )
        await anna.node.submit([contended])
        busy = (await anna.do("show", node=shop))["levels"]["live"]
        assert (busy["now"], busy["why"]) == (
            "consensus",
            "3 of the last 20 changes were concurrent with another",
        )
        await anna.do("update", node=shop, set=[["live", "3"]])
        assert stored_decisions(anna.node.replica.store, id_bytes(shop))


async def test_local_writes_are_buffered_and_replicated_together(tmp_path: Path) -> None:
    async with single_voter(tmp_path) as anna:
        await anna.do("levels_set", field="task.progress", level="local")
        task = await anna.new("count")
        before = list(anna.node.replica.table.hlcs)[-1]
        for percent in range(10):
            await anna.do("update", node=task, set=[["progress", percent]])
        assert (await anna.do("show", node=task))["fields"]["progress"] == 9
        assert list(anna.node.replica.table.hlcs)[-1] == before, "nothing is signed yet"


async def test_invalid_settings_are_reported(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(Precondition, match="no voters"):
            await mesh.anna.do("levels_set", field="live", level="consensus")
        for field, level, why in (
            ("task.status", "consensus", "dedicated commands"),
            ("labels", "consensus", "cannot be decided by vote"),
            ("labels", "local", "replicate immediately"),
            ("shopp.live", "local", "no kind"),
        ):
            with pytest.raises(UsageError, match=why):
                await mesh.anna.do("levels_set", field=field, level=level)
        assert await mesh.anna.do("levels_list") == []
