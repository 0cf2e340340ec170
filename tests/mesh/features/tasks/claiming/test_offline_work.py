"""What workers are offered while machines are apart, and after edits that were made apart."""

from __future__ import annotations

import pytest

from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_only_a_lasting_member_keeps_its_share_across_a_restart(tmp_path, ephemeral):
    async with mesh_of(tmp_path) as members:
        first, *tasks = [await members.anna.new(f"Job {number}") for number in range(32)]
        ben = await members.join("ben", ephemeral=ephemeral)
        await ben.do("claim", "job", node=first)
        await ben.do("done", "job", node=first)
        await members.agree(members.anna, ben)
        for name in ("ben", "anna"):
            await members.close(name)
        anna = await members.open("anna")
        taken = [(await anna.do("ready", "job", claim=True))["id"] for _ in tasks]
        assert sorted(taken) == sorted(tasks)
        assert (taken == tasks) == ephemeral


async def test_conflicting_edits_are_reported_and_keep_agents_off_until_resolved(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task = await anna.new("Orders", description="Keep them for 30 days.")
        merged = await anna.new("Quote", description="<<<<<<< HEAD")
        await members.join("ben")
        await members.close("ben")
        for name, text in (("anna", "Keep them."), ("ben", "Delete them.")):
            member = anna if name == "anna" else await members.open(name)
            await member.do("update", node=task, description=text)
            await member.do("update", node=merged, append=text)
            await members.close(name)
        anna, ben = await members.open("anna"), await members.open("ben")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await members.agree(anna, ben)

        async def conflicts():
            causes = (await ben.do("report"))["causes"]
            found = (
                it for it in causes if it["code"] == "conflicting_edits" and it["needs_person"]
            )
            return [named["id"] for cause in found for named in cause["tasks"]]

        async def take(session):
            found = (await ben.do("worker_claim", session, runs_agent=True))["task"]
            return found and found["id"]

        assert [await take("one"), await take("two")] == [merged, None]
        assert [it["id"] for it in await ben.do("ready")] == await conflicts() == [task]
        await ben.do("update", node=task, append="This leaves the markers.")
        assert await take("two") is None
        await ben.do("update", node=task, description="Keep them for a year.")
        assert (await take("two"), await conflicts()) == (task, [])


async def test_the_result_of_a_task_with_conflicting_edits_is_flagged(tmp_path):
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("Order 17", description="Refund $30")
        await members.join("ben")
        await members.close("ben")
        await members.anna.do("update", node=task, description="Refund $300")
        await members.close("anna")
        ben = await members.open("ben")
        await ben.do("update", node=task, description="Refund nothing")
        anna = await members.open("anna")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await members.agree(anna, ben)
        assert (
            "Python and command workers do" in (await ben.do("show", node=task))["wait"]["message"]
        )
        assert (await ben.do("worker_claim", "command"))["task"]["id"] == task
        await ben.do("done", "command", node=task)
        (flagged,) = (await ben.do("report"))["flagged"]
        assert [flag["code"] for flag in flagged["flags"]] == ["conflicting_edits"]
