"""PydanticAI's real client keeps each reply and its stated cost."""

import asyncio

import pytest

from tests.mesh.api.sdk import provider
from tests.mesh.integrations.desk import cost_of
from tests.mesh.integrations.frameworks import own_event_loop
from tests.mesh.integrations.model import plan

pytestmark = [pytest.mark.full, pytest.mark.integration]
pytest.importorskip("pydantic_ai")


def agent_of(model, **options):
    from pydantic_ai import Agent

    from mesh.integrations.pydantic_ai import MeshDurability

    return Agent(model, capabilities=[MeshDurability(**options)])


@pytest.mark.parametrize("emit", [False, True])
def test_the_jobs_of_a_synchronous_handler_share_a_model_object(m, model, caplog, emit):
    from pydantic_ai.models.openai import OpenAIChatModel

    class Watched(OpenAIChatModel):
        async def _completions_create(self, *args, **kwargs):
            loops.add(asyncio.get_running_loop())
            return await super()._completions_create(*args, **kwargs)

    def handle(_):
        with own_event_loop():
            return agent.run_sync(plan()).output

    loops = set()
    agent = agent_of(Watched("gpt-4o"), emit=emit)
    swarm = m.create("Support", kind="swarm")
    tasks = [m.create("Complaint", under=swarm, retries=0) for _ in range(8)]
    m.serve(handle, under=swarm, jobs=4, until_empty=True)
    assert {m.show(it).stage for it in tasks} == {"done"}
    assert (model.paid, len(loops), caplog.messages) == (8, 1, [])
    assert cost_of(m, swarm) == pytest.approx(model.bill.usd, rel=0.01)


@pytest.mark.parametrize("emit", [False, True])
@pytest.mark.parametrize("cost", [0.37, {"total_cost": 0.37}], ids=["vercel", "perplexity"])
@pytest.mark.usefixtures("model")
def test_a_cost_with_a_fraction_counts(m, monkeypatch, cost, emit):
    def stating(*arguments):
        events, whole = chat(*arguments)
        whole["usage"]["cost"] = cost
        return events, whole

    async def handler(_):
        await agent.run(plan())

    chat = provider._chat
    monkeypatch.setattr(provider, "_chat", stating)
    agent = agent_of("openai-chat:gpt-4o", emit=emit)
    swarm = m.create("Support", kind="swarm")
    task = m.create("Complaint", under=swarm, retries=0)
    m.serve(handler, under=swarm, until_empty=True)
    assert m.show(task)["usage"]["cost_usd"] == 0.37
