"""What only PydanticAI has."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.machine import ROOT
from tests.mesh.integrations.desk import results
from tests.mesh.integrations.frameworks import PydanticAi
from tests.mesh.integrations.model import REFUND, call, plan
from tests.mesh.integrations.refunds import REFUNDED, assert_one_refund, handler_of, refund_of

pytestmark = pytest.mark.slow


def run_suite(*options, **variables):
    suite = Path(__file__).with_name("conformance.py")
    argv = [sys.executable, "-m", "pytest", "-q", "-o", "trio_mode=false", suite, *options]
    return subprocess.run(
        argv, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, check=False
    )


def test_the_frameworks_own_suite_passes():
    outcome = run_suite()
    assert outcome.returncode == 0 and "skipped" not in outcome.stdout, outcome.stdout


def test_that_suite_fails_without_steps():
    outcome = run_suite("-x", "--tb=line", WITHOUT_STEPS="1")
    assert "the recovery has called the model again" in outcome.stdout


def test_an_agent_without_a_name_is_iterated(desk):
    agent = PydanticAi(*desk.async_tools(), name=None).agent

    async def handler(task):
        async with agent.iter(REFUND) as run:
            async for _ in run:
                pass
        return run.result.output

    assert results(desk.finish(handler)) == REFUNDED
    assert_one_refund(desk)


def test_an_event_handler_gets_each_event_live_and_once(desk):
    from pydantic_ai import Agent

    from mesh.integrations.pydantic_ai import MeshDurability

    kinds = []

    async def watch(_context, events):
        kinds.extend([event.event_kind async for event in events])

    durability = MeshDurability(event_stream_handler=watch)
    agent = Agent("openai:gpt-4o", tools=desk.async_tools(), capabilities=[durability])

    async def handler(task):
        await agent.run(REFUND)

    desk.finish(handler)
    assert_one_refund(desk)
    assert kinds.count("function_tool_result") == 3 and "part_delta" in kinds


def test_a_tools_image_reaches_the_model_in_each_run(desk):
    from pydantic_ai import BinaryContent

    def photo():
        """Photograph the parcel."""
        return BinaryContent(b"\x89PNG\xff", media_type="image/png")

    agent = PydanticAi(photo, desk.async_tools()[1])
    desk.finish(handler_of(agent, "run", plan([call("photo")], [refund_of(17)])))
    assert "data:image/png;base64,iVBOR/8=" in str(desk.model.bill.requests[2])


def test_a_tool_that_changes_its_deps_is_refused(desk):
    from pydantic_ai import RunContext

    def note(run: RunContext[list]):
        """Take a note."""
        run.deps.append("noted")

    objection = desk.objection(lambda _: PydanticAi(note).run(plan([call("note")]), deps=[]))
    assert "has changed its agent's list" in objection


def test_a_toolset_for_one_run_is_refused_before_any_request(desk):
    from pydantic_ai import FunctionToolset

    toolsets = [FunctionToolset(desk.async_tools())]
    reason = desk.failure(lambda _: PydanticAi().run(REFUND, toolsets=toolsets))
    assert "cannot be added at runtime" in reason and desk.model.paid == 0
