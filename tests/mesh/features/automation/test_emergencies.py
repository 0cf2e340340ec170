"""The emergency task of the template `deadlines`."""

from __future__ import annotations

from mesh.features.automation.runner import Runner
from tests.mesh.features.automation.running import HOUR_S, clock, run_until_idle
from tests.mesh.features.single_node import single_node

__all__ = ["clock"]

OF_0_12 = {
    "type": "deadline",
    "when": "6h",
    "create": "Due in 6 hours, and not done: {title}",
    "set": [["skills", "emergency"], ["priority", "critical"], ["expires_after", "6h"]],
}


async def rungs_of_emergencies(mesh):
    await run_until_idle(Runner(mesh.context.node))
    tasks = await mesh.do("list", where="skills = emergency")
    return [(await mesh.do("show", node=task["id"]))["fields"].get("rung") for task in tasks]


async def test_it_gets_the_top_rung_and_no_grant(tmp_path, clock):
    async with single_node(tmp_path) as mesh:
        await mesh.do("trigger_add", template="deadlines")
        await mesh.new("launch", set=[["due", "48h"]])
        authority = mesh.context.node.replica.port.roots()[0]
        clock.ahead_s = 43 * HOUR_S
        assert await rungs_of_emergencies(mesh) == ["top"]
        assert mesh.context.node.replica.port.roots()[0] == authority


async def test_adding_the_template_again_updates_its_earlier_trigger(tmp_path, clock):
    async with single_node(tmp_path) as mesh:
        await mesh.do("trigger_add", **OF_0_12)
        await mesh.new("soon", set=[["due", "5h"]])
        await mesh.new("later", set=[["due", "8h"]])
        assert await rungs_of_emergencies(mesh) == [None]
        for existed in ([False, False, True], [True, True, True]):
            added = await mesh.do("trigger_add", template="deadlines")
            assert [trigger["existed"] for trigger in added] == existed
        clock.ahead_s = 3 * HOUR_S
        assert sorted(await rungs_of_emergencies(mesh), key=str) == [None, "top"]
