"""Escalation notifies each recipient once, in order, until the problem is resolved."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import Precondition, UsageError
from mesh.features.automation.runner import Runner
from mesh.triggers import escalations
from tests.mesh.features.automation.running import (
    HOUR_S,
    Clock,
    clock,
    fail,
    run_until_idle,
    titles,
)
from tests.mesh.features.single_node import SingleNode, single_node

pytestmark = pytest.mark.full


__all__ = ["clock"]


async def notified(mesh: SingleNode) -> list[str]:
    """Return the recipients that have been notified, in order."""
    return [
        recipient
        for escalation in (await mesh.do("escalation_show"))["open"]
        for recipient in escalation["called"]
    ]


async def test_each_step_is_notified_once_ending_with_a_person(
    tmp_path: Path, clock: Clock
) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("escalation_set", whom=["all", "@Anna", "@board"], every="2h")
        runner, task = Runner(mesh.context.node), await mesh.new("launch")
        await mesh.do("escalate", node=task, reason="Which colour?")
        for hours, whom in ((0, 1), (1, 1), (2, 2), (3, 2), (4, 3), (90, 3)):
            clock.ahead_s = hours * HOUR_S + 60
            await run_until_idle(runner)
            await run_until_idle(Runner(mesh.context.node))
            assert await notified(mesh) == ["all", "@Anna", "@board"][:whom]
        (message,) = (
            message for message in await mesh.do("inbox", "anna") if "@anna" in message["to"]
        )
        assert message["text"].startswith("Which colour?\nmesh show ")


async def test_escalation_ends_with_its_cause_or_manually(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("escalation_set", whom=["all", "@anna"])
        runner = Runner(mesh.context.node)
        await mesh.do("trigger_add", template="stuck")
        clock.ahead_s = 1
        for title in ("redriven", "cancelled", "ended"):
            await mesh.new(title, set=[["max_retries", "0"]])
            await fail(mesh, title, 1)
        await run_until_idle(runner)
        await run_until_idle(runner)
        alerts = {
            escalation["title"]: escalation["id"]
            for escalation in (await mesh.do("escalation_show"))["open"]
        }
        assert set(alerts) == {
            f"Failed permanently: {title}" for title in ("redriven", "cancelled", "ended")
        }
        await mesh.do("redrive", node="redriven")
        await mesh.do("update", node="cancelled", set=[["status", "cancelled"]])
        await mesh.do("escalation_end", alert=alerts["Failed permanently: ended"], note="it was me")
        clock.ahead_s = 3 * HOUR_S
        await run_until_idle(runner)
        await run_until_idle(runner)
        assert await notified(mesh) == []
        messages = await mesh.do("list", kind="message")
        assert {message["fields"]["recipients"][0] for message in messages} == {"all"}


async def test_nearest_path_applies_and_ends_with_a_person(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("web", kind="project")
        task = await mesh.new("x", under=project)
        with pytest.raises(Precondition, match="no contacts are set"):
            await mesh.do("escalate", node=task)
        with pytest.raises(UsageError, match="must be a person"):
            await mesh.do("escalation_set", whom=["@anna", "all"])
        await mesh.do("escalation_set", whom=["@anna"])
        await mesh.do("escalation_set", whom=["@bob"], on=project)
        view = await mesh.do("escalation_show", node=task)
        assert [step["whom"] for step in view["path"]] == ["@bob"]
        assert (await mesh.do("escalation_show"))["path"][0]["whom"] == "@anna"


@pytest.mark.parametrize(
    "name", ["review", "debugger", "deadlines", "stuck", "late", "audit", "report"]
)
async def test_every_template_is_usable(tmp_path: Path, name: str) -> None:
    async with single_node(tmp_path) as mesh:
        created: Any = await mesh.do("trigger_add", template=name)
        assert len(created) == len(await mesh.do("trigger_list")) > 0


async def test_a_template_with_its_earlier_wording_is_not_added_again(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        when, text = "kind in (task, subtask) and status = failed", "Failed for good: {title}"
        await mesh.do("trigger_add", type="event", when=when, escalate=True, text=text)
        added: Any = await mesh.do("trigger_add", template="stuck")
        assert [trigger["existed"] for trigger in added] == [True, False, False]


async def test_explicit_options_override_the_template(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        (created,) = await mesh.do("trigger_add", template="review", when="0 7 * * *", zone="UTC")
        assert created["when"] == "0 7 * * *"
        with pytest.raises(UsageError, match="adds 3 triggers"):
            await mesh.do("trigger_add", template="stuck", when="2h")
        with pytest.raises(UsageError, match="no trigger template"):
            await mesh.do("trigger_add", template="reviews")


async def test_approaching_date_notifies_then_escalates_then_creates_work(
    tmp_path: Path, clock: Clock
) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("escalation_set", whom=["@lead"])
        await mesh.do("trigger_add", template="deadlines")
        runner = Runner(mesh.context.node)
        await mesh.new("launch", set=[["due", "48h"], ["assignees", "ada"]])
        seen = []
        for hours in (23, 25, 37, 43):
            clock.ahead_s = hours * HOUR_S
            await run_until_idle(runner)
            await run_until_idle(runner)
            seen.append([len(await titles(mesh, kind)) for kind in ("message", "alert", "task")])
        assert seen == [[0, 0, 1], [1, 0, 1], [2, 1, 1], [2, 1, 2]]


async def test_escalation_stops_when_work_resumes(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("escalation_set", whom=["all", "@anna"], every="9h")
        await mesh.do("trigger_add", type="idle", when="4h", escalate=True, text="asleep?")
        runner, task = Runner(mesh.context.node), await mesh.new("x")
        for hours, whom in ((3, []), (5, ["all"]), (6, ["all"])):
            clock.ahead_s = hours * HOUR_S
            await run_until_idle(runner)
            await run_until_idle(runner)
            assert await notified(mesh) == whom
        (alert,) = (await mesh.do("escalation_show"))["open"]
        # Writes are stamped by the log's clock, which the test does not control.
        clock.ahead_s = 0
        await mesh.do("progress", node=task, percent=10)
        await mesh.context.node.seal()
        clock.ahead_s = 90 * HOUR_S
        await run_until_idle(runner)
        await run_until_idle(runner)
        assert alert["id"] not in {
            escalation["id"] for escalation in (await mesh.do("escalation_show"))["open"]
        }


async def test_a_later_node_ends_an_alert_if_the_first_does_not(tmp_path, clock, monkeypatch):
    """The first node in turn may be unable to write."""
    monkeypatch.setattr(escalations, "stagger_ms", lambda *_: 5_000)
    async with single_node(tmp_path) as mesh:
        await mesh.do("escalation_set", whom=["@anna"])
        runner = Runner(mesh.context.node)
        task = await mesh.new("launch")
        await mesh.do("escalate", node=task)
        await mesh.do("update", node=task, set=[["status", "cancelled"]])
        await run_until_idle(runner)
        assert len((await mesh.do("escalation_show"))["open"]) == 1
        clock.ahead_s = 60
        await run_until_idle(runner)
        assert (await mesh.do("escalation_show"))["open"] == []
