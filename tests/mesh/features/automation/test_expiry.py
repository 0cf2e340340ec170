"""A revoked or expired token or grant takes its claims, triggers and streams with it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.api.calls import Calls
from mesh.core.errors import Denied
from mesh.features.automation.expiry import clean_up
from mesh.features.automation.runner import Runner
from mesh.operations.specs import OPERATIONS
from tests.mesh.features.automation.running import Clock, clock, run_until_idle
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


__all__ = ["clock"]
ECHO = {"type": "event", "when": "title = go", "create": "echo"}


async def ready(member: Member) -> set[str]:
    return {task["title"] for task in await member.do("ready")}


@pytest.mark.parametrize("is_revoked", [True, False])
async def test_an_ended_token_loses_its_claims_and_triggers(
    tmp_path: Path, clock: Clock, *, is_revoked: bool
) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        bot = await anna.with_token(name="bot", ttl="1h", may=["work", "trigger_add"])
        await bot.do("claim", node=await anna.new("by token"))
        await anna.do("claim", node=await anna.new("by owner"), session="coder")
        trigger = await bot.do("trigger_add", **ECHO)
        await clean_up(anna.node)
        assert await ready(anna) == set()
        if is_revoked:
            await anna.do("token_revoke", name="bot")
        else:
            clock.ahead_s = 3_601
            assert "expired" in (await anna.do("trigger_list"))[0]["problem"]
            await clean_up(anna.node)
        assert await ready(anna) == {"by token"}
        assert (await anna.do("trigger_list"))[0]["status"] == "disabled"
        assert (anna.node.home.path / "tokens.json").read_text() == "[]"
        with pytest.raises(Denied, match="expired or been revoked"):
            await bot.do("list")
        assert (await anna.do("trigger_resume", node=trigger["id"]))["problem"] is None


async def test_a_claim_stays_while_another_token_has_its_session(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        old, new = [await anna.with_token(name=name, **{"as": "bot"}) for name in ("old", "new")]
        task = await anna.new("task")
        await old.do("claim", node=task)
        await anna.do("token_revoke", name="old")
        assert (await new.do("renew", node=task))["claim"]["won"]


async def test_other_nodes_claims_are_not_read_on_every_pass(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna, bob = members.anna, await members.join("bob")
        await bob.do("claim", node=await bob.new("task"), session="coder")
        await members.agree(anna, bob)
        await clean_up(anna.node)
        with pytest.MonkeyPatch.context() as patch:
            for name in ("grant_end_ms", "has_lost_permission"):
                patch.delattr(f"mesh.features.automation.expiry.{name}")
            await clean_up(anna.node)
        await anna.do("revoke", who="bob", yes=True)
        await clean_up(anna.node)
        assert await ready(anna) == {"task"}


async def test_a_task_that_leaves_the_subtree_is_released(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        web = await anna.new("web", kind="project")
        task = await anna.new("task", under=web)
        await (await anna.with_token(under=web)).do("claim", node=task)
        await anna.do("move", node=task, under="/")
        await clean_up(anna.node)
        assert await ready(anna) == {"task"}


async def test_an_exclusive_task_is_blocked_instead_of_offered(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await anna.do("voters_add", who="anna")
        task = await anna.new("deploy", exclusive=True)
        await (await anna.with_token(name="bot")).do("claim", node=task)
        await anna.do("token_revoke", name="bot")
        assert (await anna.do("show", node=task))["status"] == "blocked"
        await anna.do("update", node=task, set={"status": "pending"})
        assert (await anna.do("claim", node=task))["claim"]["won"]


@pytest.mark.parametrize("name", ["watch", "wait"])
async def test_revoking_a_token_ends_its_streams_and_waits(tmp_path: Path, name: str) -> None:
    async with mesh_of(tmp_path) as members, trio.open_nursery() as nursery:
        anna = members.anna
        token = (await anna.with_token(name="bot")).context.token
        args = {"node": await anna.new("task")} | ({"seconds": 20} if name == "wait" else {})
        ends: list[Any] = []

        async def ignore(_: object) -> None:
            return

        async def call() -> None:
            calls = Calls(anna.node, trio.Event())
            ends.append(await calls.stream(OPERATIONS[name], args, ignore, token))

        before = anna.node.status()["subscribers"]
        nursery.start_soon(call)
        await until(lambda: bool(ends) or anna.node.status()["subscribers"] != before)
        assert not ends
        await anna.do("token_revoke", name="bot")
        await until(lambda: bool(ends))
        assert ends[0][1] == 403


@pytest.mark.parametrize("ending", ["revoked", "expired", "about to expire", "renewed"])
async def test_an_ended_grant_loses_its_claims_and_triggers(
    tmp_path: Path, clock: Clock, ending: str
) -> None:
    async with mesh_of(tmp_path) as members:
        anna, bob = members.anna, await members.join("bob", role="observer")
        task = await anna.new("task")
        await anna.do("grant", who="bob", on="/", role="worker", ttl="1m")
        await members.agree(anna, bob)
        assert [grant["holder"] for grant in (await bob.do("status"))["expiring"]] == ["bob"]
        await bob.do("claim", node=task, session="coder", offline="8h")
        await bob.do("trigger_add", **ECHO)
        await members.agree(anna, bob)
        await clean_up(anna.node)
        assert await ready(anna) == set()

        if ending == "about to expire":
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr("mesh.features.automation.expiry._NOTICE_MS", 120_000)
                await clean_up(bob.node)
            assert await ready(bob) == {"task"}
            return
        if ending == "revoked":
            await anna.do("revoke", who="bob", yes=True)
        elif ending == "renewed":
            await anna.do("grant", who="bob", on="/", role="worker")
            assert (await anna.do("status"))["expiring"] == []
        await members.close("bob")
        clock.ahead_s = 61
        await clean_up(anna.node)
        assert await ready(anna) == (set() if ending == "renewed" else {"task"})
        await anna.new("go")
        controllers = Runner(anna.node)
        for _ in range(2):
            await run_until_idle(controllers)
            clock.ahead_s += 10
        assert ("echo" in await ready(anna)) == (ending == "renewed")
