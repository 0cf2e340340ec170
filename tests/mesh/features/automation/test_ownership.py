"""Only a machine's owner controls its spawn triggers, and chains of triggers are limited."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from attrs import evolve

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from mesh.core.errors import Denied
from mesh.core.writes import Move, SetRegister
from mesh.features.automation import runner
from mesh.features.automation.runner import Runner
from mesh.triggers.trigger import APPROVED
from mesh.triggers.triggers import CHAINED_PER_MINUTE_MAX
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.automation.running import Clock, clock, run_until_idle
from tests.mesh.features.members import Member, mesh_of

__all__ = ["clock"]


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Collect the last argument of each program that a trigger would have started."""
    arguments: set[str] = set()
    monkeypatch.setattr(runner, "_start", lambda _, program: arguments.add(program.command[-1]))
    return arguments


def raw_id(text: str) -> WorknodeId:
    worknode_id = id_bytes(text)
    assert worknode_id is not None
    return worknode_id


async def add_spawn_trigger(owner: Member, **more: Any) -> str:
    """Add a spawn trigger as on a stopped node, where no supervisor checks the program."""
    offline = Member(evolve(owner.context, is_running=False))
    args = {"type": "event", "when": "priority = 0", "spawn": "/bin/echo {title}", **more}
    return str((await offline.do("trigger_add", **args))["id"])


async def fire(owner: Member, clock: Clock, title: str, **more: Any) -> None:
    clock.ahead_s += 1
    await owner.new(title, **{"priority": "0", **more})
    await run_until_idle(Runner(owner.node))


async def test_tokens_and_other_members_cannot_create_or_change_one(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        web = await anna.new("web", kind="project")
        trigger = await add_spawn_trigger(anna, under=web)
        tokens = [
            await anna.with_token(**options) for options in ({}, {"may": ["all"]}, {"under": web})
        ]
        program = {"command": ["/bin/true"]}
        for caller in (*tokens, await members.join("bob", role="root")):
            for change in ({"program": program}, {"condition": ""}, {"status": "disabled"}):
                with pytest.raises(Denied):
                    await caller.do("update", node=trigger, set=change)
            with pytest.raises(Denied):
                await caller.do("archive", node=trigger)
        for caller in tokens:
            with pytest.raises(Denied):
                await caller.new("t", kind="trigger", set={"type": "event", "program": program})
        with pytest.raises(Denied, match="only the owner of anna"):
            await (await anna.with_token(may=["trigger_pause"])).do("trigger_pause", node=trigger)
        assert (await tokens[1].do("trigger_pause", node=trigger))["status"] == "disabled"
        await anna.do("update", node=trigger, set={"condition": "priority = 1"})
        assert (await anna.do("trigger_resume", node=trigger))["when"] == "priority = 1"


async def test_writes_from_a_node_without_the_rule_are_ignored(
    tmp_path: Path, clock: Clock, started: set[str]
) -> None:
    async with mesh_of(tmp_path) as members:
        anna, bob = members.anna, await members.join("bob")
        trigger = await add_spawn_trigger(anna)

        async def bob_writes(ns: int, name: str, value: str) -> None:
            await members.agree(anna, bob)
            await bob.node.submit([SetRegister(raw_id(trigger), ns, name, value)])
            await members.agree(anna, bob)

        await bob_writes(NS_PLAIN, "condition", "priority = 4")
        await bob_writes(NS_WORK, "status", "disabled")
        await fire(anna, clock, "bob's choice", priority="4")
        await fire(anna, clock, "anna's choice")
        assert started == {"anna's choice"}

        await anna.do("trigger_pause", node=trigger)
        await bob_writes(NS_WORK, "status", "enabled")
        await fire(anna, clock, "while paused")
        assert started == {"anna's choice"}

        # A trigger of an earlier release has no approved copy.
        await anna.node.submit([SetRegister(raw_id(trigger), NS_SELF, APPROVED, None)])
        await fire(anna, clock, "unapproved", priority="4")
        assert started == {"anna's choice"}
        assert "another member" in (await anna.do("trigger_list"))[0]["problem"]


async def test_restoring_it_from_the_trash_does_not_restart_it(
    tmp_path: Path, clock: Clock, started: set[str]
) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        web = await anna.new("web", kind="project")
        trigger = await add_spawn_trigger(anna, under=web)
        await anna.node.submit([Move(raw_id(web), TRASH)])
        await (await anna.with_token()).do("move", node=web, under="/")
        await fire(anna, clock, "restored", under=web)
        assert not started
        clock.ahead_s += 1
        assert (await anna.do("trigger_resume", node=trigger))["problem"] is None
        await fire(anna, clock, "resumed", under=web)
        assert started == {"resumed"}


@pytest.mark.full
async def test_a_chain_that_fans_out_is_rate_limited(tmp_path: Path, clock: Clock) -> None:
    async with mesh_of(tmp_path) as members:
        anna, names = members.anna, "abcd"
        for name in names:
            await anna.do("trigger_add", type="event", when="kind = task", create=name)
        clock.ahead_s = 1
        await anna.new("first")
        controllers = Runner(anna.node)
        for _ in range(20):
            await run_until_idle(controllers)
        created = len(await anna.do("list", kind="task")) - 1
        assert created == len(names) * (1 + CHAINED_PER_MINUTE_MAX)
        clock.ahead_s += 61
        await run_until_idle(controllers)
        assert len(await anna.do("list", kind="task")) - 1 > created, "delayed, not dropped"
