"""
PydanticAI's own suite for durable engines. `test_pydantic_ai.py` runs it under anyio's plugin.

Its core cases also pass if nothing is stored, so a recovery counts the model's requests as well.
"""

import os

import pytest
from pydantic_ai.durable_exec import conformance

import mesh
from mesh.integrations.agent_run import AgentRun
from mesh.integrations.pydantic_ai import MeshDurability
from mesh.integrations.rejected_calls import OrderedCalls


class Engine:
    name = "worknode-mesh"
    durability = MeshDurability

    def __init__(self, m):
        self.m = m
        self.inputs = {}

    async def run(self, agent, prompt):
        task = await self.m.create("Run")
        self.inputs[task.id] = agent, prompt
        return await self._serve(task.id)

    async def recover(self, run, *, after=None):
        await self.m.redrive(run.id)
        requests = conformance._PROMPTED[0]
        recovered = await self._serve(run.id)
        assert conformance._PROMPTED[0] == requests, "the recovery has called the model again"
        return recovered

    async def _serve(self, task_id):
        agent, prompt = self.inputs[task_id]
        run = conformance.EngineRun(task_id, "")

        async def handler(task):
            try:
                run.output = (await agent.run(prompt)).output
            except Exception as error:  # noqa: BLE001 - the suite judges it
                run.output = error
            raise mesh.Fail("to be recovered")

        await self.m.serve(handler, under="/", until_empty=True, replay=True)
        run.units += [step["name"] for step in (await self.m.show(task_id)).get("steps", ())]
        return run


@pytest.fixture
def anyio_backend():
    return "asyncio"


class TestMesh(conformance.DurableEngineSuite):
    @pytest.fixture
    async def engine(self, node_home, monkeypatch):
        if "WITHOUT_STEPS" in os.environ:
            monkeypatch.setattr(AgentRun, "step", lambda _run, _name, work: work())
            # This check works only inside a step.
            monkeypatch.setattr(OrderedCalls, "check", lambda _calls, _run: None)
        async with mesh.connect(home=node_home) as m:
            yield Engine(m)

    @pytest.fixture
    def can_fork_mid_run(self):
        """A task cannot lose its later steps. `test_journeys.py` kills a run at each step."""
        return False
