"""Concurrent edits of a description merge identically on every node."""

from functools import partial

import pytest
import trio

from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.integration


async def description(member, task):
    return (await member.do("show", node=task))["fields"].get("description", "")


async def edit_apart(mesh, task, **replacements):
    """Make each member's edits while it is the only one running, then reconnect them."""
    for name in replacements:
        await mesh.close(name)
    for name, pairs in replacements.items():
        member = await mesh.open(name)
        for old, new in pairs:
            text = await description(member, task)
            await member.do("update", node=task, description=text.replace(old, new))
        await member.node.seal()
        await mesh.close(name)
    first, second = [await mesh.open(name) for name in replacements]
    await second.node.find(first.node.listen_addresses[0], "user")
    await mesh.agree(first, second)
    return first, second


async def test_edits_merge_and_a_conflict_is_flagged_until_it_is_resolved(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Tune", description="host a\nport 1\ntimeout 30")
        await mesh.join("ben")
        for member in await edit_apart(
            mesh,
            task,
            anna=[("host a", "host b"), ("host b", "host zebra")],
            ben=[("port 1", "port 2"), ("port 2", "port 3")],
        ):
            assert await description(member, task) == "host zebra\nport 3\ntimeout 30"
            assert [task["id"] for task in await member.do("list", text="zebra")] == [task]
            assert not member.context.warnings

        anna, ben = await edit_apart(mesh, task, anna=[("30", "60")], ben=[("30", "90")])
        await ben.do("update", node=task, append="Unrelated.")
        await mesh.agree(anna, ben)
        text = await description(anna, task)
        assert text.startswith("host zebra\nport 3\n<<<<<<<")
        assert "timeout 60" in text and "timeout 90" in text
        assert "conflicting edits" in anna.context.warnings[0]

        await anna.do("update", node=task, description="timeout 75")
        await mesh.agree(anna, ben)
        assert await description(ben, task) == "timeout 75"
        assert not any("_text" in str(row["field"]) for row in await ben.do("history", node=task))


async def test_simultaneous_appends_on_one_node_all_stay(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task, words = await mesh.anna.new("Notes"), [f"word{number}" for number in range(8)]
        async with trio.open_nursery() as nursery:
            for word in words:
                nursery.start_soon(partial(mesh.anna.do, "update", node=task, append=word))
        assert sorted((await description(mesh.anna, task)).split()) == words
