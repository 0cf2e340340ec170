"""Derived event types, and the live agent records behind some of them."""

from contextlib import closing

import pytest
import trio

from mesh.core.errors import PlanViolation
from mesh.features.events.watch import EventStream
from mesh.features.policy import plans
from mesh.features.runs import claim_reaper
from tests.mesh.features.members import WAIT_S_MAX, mesh_of


async def test_each_derived_type_reaches_its_subscriber(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna

        async def expect(event_type, action):
            args = {"node": None, "cursor": None, "types": (event_type,), "marks": False}
            with closing(EventStream.begin(anna.context, args)) as events:
                await action
                await anna.node.seal()
                with trio.fail_after(WAIT_S_MAX):
                    event = await events.next()
            assert event["type"] == event_type
            return event["node"]

        async def status_of(agent):
            return (await anna.do("show", node=agent))["status"]

        project = await anna.new("Shop", kind="project")
        task = await expect("task.created", anna.new("Login", under=project))
        agent = await expect("agent.connected", anna.do("claim", "ada", node=task, process="1:1"))
        assert (
            await expect("agent.disconnected", claim_reaper.release_dead_claims(anna.node)) == agent
        )
        assert await status_of(agent) == "disconnected"
        assert await expect("agent.connected", anna.do("claim", "ada", node=task)) == agent

        worker = (await anna.do("claim", "eve", node=await anna.new("Cart", under=project)))[
            "claim"
        ]
        record = await anna.do("show", node=worker["agent"])
        assert (record["status"], record["fields"]["current_project"]) == ("active", project)
        cart = record["fields"]["current_task"]
        await expect("task.progress", anna.do("progress", "eve", node=cart, percent=5, note="Go"))
        assert await expect("task.blocked", anna.do("ask", "eve", node=cart, text="How?")) == cart
        assert await status_of(worker["agent"]) == "idle"
        await expect("decision.made", anna.do("decide", question="Which?", choice="This"))

        async def violate():
            await anna.do("plan_add", phase=["design: docs/**"])
            with pytest.raises(PlanViolation):
                await plans.check_paths(anna.context, ["src/main.py"])

        await expect("security.violation", violate())
