"""A trigger starts programs only on the machine that created it."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from capability.ops import NS_SELF
from mesh.core.errors import Denied, Precondition
from mesh.core.writes import SetRegister
from mesh.features.automation.runner import Runner
from mesh.features.processes.service import supervise, supervisor_of
from mesh.worknode.syntax.text import from_json, id_bytes
from tests.mesh.features.automation.running import Clock, clock, run_until_idle
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

__all__ = ["clock"]
SHELL = "/bin/sh"


async def start_supervisor(nursery: trio.Nursery, member: Member) -> None:
    nursery.start_soon(supervise, member.node, lambda: [SHELL])
    await trio.testing.wait_all_tasks_blocked()

    def is_supervised() -> bool:
        try:
            supervisor_of(member.node)
        except Precondition:
            return False
        return True

    await until(is_supervised)


async def test_program_starts_once_and_only_on_the_creating_machine(
    tmp_path: Path, clock: Clock
) -> None:
    async with mesh_of(tmp_path) as members, trio.open_nursery() as nursery:
        anna, bob = members.anna, await members.join("bob")
        for member in (anna, bob):
            await start_supervisor(nursery, member)
        with pytest.raises(Precondition, match="not on the list"):
            await anna.do("trigger_add", type="cron", when="@hourly", spawn="/bin/rm x")
        output = tmp_path / "said"
        command = f"{SHELL} -c 'echo \"$0\" >> {output}' {{title}}"
        added = await anna.do(
            "trigger_add", type="event", when="priority = critical", spawn=command, time="1m"
        )
        clock.ahead_s = 1
        await anna.new("a fire; rm -rf x", priority="0")
        await members.agree(anna, bob)
        for member in (bob, anna, bob, anna):
            await run_until_idle(Runner(member.node))
        await until(output.exists)
        (process,) = supervisor_of(anna.node).processes.values()
        await process.finished.wait()
        await run_until_idle(Runner(anna.node))
        assert output.read_text() == "a fire; rm -rf x\n", (
            "the title is one argument, not a command"
        )
        assert supervisor_of(bob.node).processes == {}

        # Other members cannot choose the program that this node starts.
        trigger = id_bytes(added["id"])
        assert trigger is not None
        forged = from_json({"command": [SHELL, "-c", "true"]})
        with pytest.raises(Denied):
            await bob.node.submit([SetRegister(trigger, NS_SELF, "program", forged)])
        nursery.cancel_scope.cancel()
