"""Every wait has a reason and a next step, in every view and on every machine."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from attrs import evolve

from cli.output import query
from cli.worker.lifecycle import _lines
from mesh.features.monitoring import monitor, senders
from mesh.features.monitoring.alerts import Alerts, Problem
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.peer_down import alert_writes, resolve_writes
from mesh.features.runs import paused_workers
from mesh.observe.processes import identity
from mesh.storage.worker_registry import Registration
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import (
    BASE,
    REPOSITORY,
    as_lander,
    delivered,
    land,
    problems,
)
from tests.mesh.features.reporting.explanations import assert_said
from tests.waiting import until

pytestmark = pytest.mark.integration
(TASKS,) = (check for check in CHECKS if check.name == "tasks")
REFUSAL = {"code": "credentials", "message": "Permission denied", "hint": "renew the key"}


async def test_a_refusal_is_one_cause_for_all_its_tasks_on_another_machine(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben, alerts = mesh.anna, await mesh.join("ben"), Alerts()
        tasks, raised = [await delivered(anna, f"task {number}") for number in range(3)], []
        for task in tasks:
            await as_lander(anna, "wait", task, **REFUSAL, needs_person=True)
            await mesh.agree(anna, ben)
            raised += alerts.update(TASKS, await TASKS.probe(ben.node, ""), 0)
        assert len(raised) == 1
        await assert_said(ben, tasks[0], "Permission denied", "renew the key")
        assert [cause["count"] for cause in await ben.do("causes")] == [3]
        assert (len(await ben.do("inbox")), await ben.do("inbox")) == (1, [])
        for task in tasks:
            await land(anna, task)
        assert await problems(anna, "tasks") == []
        assert "nothing needs a person" in query.report(await anna.do("report"))


async def test_an_outage_is_shown_but_raises_no_alert_at_first(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task")
        await as_lander(mesh.anna, "wait", task, code="offline", message="no route to the server")
        assert "waiting:\n  no route to the server" in query.report(await mesh.anna.do("report"))
        assert (await problems(mesh.anna, "tasks"), await mesh.anna.do("inbox")) == ([], [])


async def test_a_missing_lander_is_named_also_by_the_worker_that_exits(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task", via="mesh")
        await assert_said(mesh.anna, task, "no lander", "mesh land main --via mesh")
        (queue,) = (await mesh.anna.do("report", queue=True))["queues"]
    assert "mesh land main --via mesh" in "\n".join(_lines("main", queue["tasks"], []))


async def test_a_failing_target_is_one_cause_with_or_without_tasks(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, run = mesh.anna, {"repository": REPOSITORY, "branch": "main", "commit": BASE}
        await anna.do("landing_target_record", **run, command="make test", output="a\nFAILED b")
        (problem,) = await problems(anna, "tasks")
        assert "main fails its check at bbbbbbbbbbbb (make test): FAILED b" in problem["found"]
        task = await delivered(anna, "task")
        await as_lander(anna, "wait", task, code="target_failing", message="main fails its check")
        assert [(c["code"], c["count"]) for c in await anna.do("causes")] == [("target_failing", 1)]
        assert "1 waiting; fails its check" in query.report(await anna.do("report", queue=True))
        await anna.do("landing_target_record", **run, command="make test", passed=True)
        assert await problems(anna, "tasks") == []


async def test_the_queue_shows_the_order_and_who_checks(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        assert query.report(await anna.do("report", queue=True)) == "nothing is waiting to land"
        paused, _, claimed = [await delivered(anna, title) for title in ("paused", "next", "first")]
        await anna.do("pause", node=paused)
        await as_lander(anna, "claim", claimed)
        report = await anna.do("report", queue=True)
    rows = [(task["title"], task["wait"]["code"]) for task in report["queues"][0]["tasks"]]
    assert rows == [("first", "checking"), ("next", "queued"), ("paused", "suspended")]
    assert "lander at anna" in query.report(report)


async def test_a_lander_that_keeps_a_delivery_for_hours_needs_a_person(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task")
        await as_lander(mesh.anna, "claim", task)
        assert await mesh.anna.do("causes") == []
        monkeypatch.setattr("mesh.features.reporting.waiting.waits.STALLED_MS", -1_000)
        await assert_said(mesh.anna, task, "lander at anna has been landing it", "restart it")


async def test_a_paused_worker_is_seen_elsewhere_at_one_entry_per_change(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task, worker = (
            await anna.new("task"),
            Registration(anna.node.home.path, identity(os.getpid())),
        )

        async def entries_after(reason: str) -> int:
            await mesh.agree(anna, ben)
            before = anna.node.replica.table.last
            worker.write(reason)
            await paused_workers.publish(anna.node)
            await mesh.agree(anna, ben)
            return anna.node.replica.table.last - before

        assert [await entries_after(text) for text in ("", "no quota 1", "no quota 2")] == [0, 1, 0]
        await assert_said(ben, task, "on anna has paused: no quota 1", "what that error names")
        assert await entries_after("") == 1
        assert await problems(ben, "workers") == []


async def test_monitors_publish_a_pause_and_alert_on_another_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    quick = [evolve(check, every_s=0.1) for check in CHECKS if check.name == "workers"]
    monkeypatch.setattr(monitor, "CHECKS", quick)
    alerts = tmp_path / "alerts"
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        Registration(anna.node.home.path, identity(os.getpid())).write("no quota")
        mesh.nursery.start_soon(
            monitor.run_monitor, ben.node, lambda: {"alerts": [f"file:{alerts}"]}
        )
        mesh.nursery.start_soon(monitor.run_monitor, anna.node, dict)
        await until(lambda: alerts.exists() and "on anna has paused" in alerts.read_text())


async def test_an_exhausted_budget_is_seen_by_a_node_that_offers_nothing(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        project = await anna.new("Shop", kind="project")
        first, second = [await anna.new(title, under=project) for title in ("One", "Two")]
        await anna.do("budget_set", node=project, runs=1)
        await anna.do("claim", node=first)
        await mesh.agree(anna, ben)
        assert len(await problems(ben, "budgets")) == 1
        await assert_said(ben, second, "100 % of the budget", "mesh budget set")


async def test_the_report_leads_with_every_decision_and_its_next_step(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        asking, failing = await anna.new("asks"), await anna.new("fails", set=[["max_retries", 0]])
        await anna.new("waits", after=[failing])
        held = await delivered(anna, "held")
        await as_lander(anna, "hold", held, reason="it changes the Makefile")
        for task in (asking, failing):
            await anna.do("claim", "agent", node=task)
        await anna.do("ask", "agent", node=asking, text="Which port?")
        await anna.do("fail", "agent", node=failing, reason="no libfoo")
        report = await anna.do("report")
    assert {c["code"]: c["is_alert"] for c in report["causes"]} == {
        "held": True,
        "question": False,
        "failed": False,
    }
    head = query.report(report).partition("\ndone: ")[0]
    for words in ("Which port?", "mesh answer", "no libfoo", "mesh redrive", "the Makefile"):
        assert words in head


async def test_the_report_names_a_machine_that_is_down(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, node = mesh.anna, mesh.anna.node
        down = Problem("ab", "the node ben is down", "check that machine")
        await node.submit(alert_writes(node.replica, down, severity="critical", nonce=bytes(16)))
        text = query.report(await anna.do("report"))
        assert "needs a person:\n  the node ben is down" in text
        assert "→ check that machine" in text
        await node.submit(resolve_writes(node.replica, "ab"))
        assert (await anna.do("report"))["causes"] == []


async def test_one_node_sends_to_a_channel_that_several_have(tmp_path: Path) -> None:
    shared, own = "https://hooks.example.invalid/secret", "mailto:ben@example.invalid"
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await senders.publish_channels(anna.node, [shared, "console"])
        await senders.publish_channels(ben.node, [shared, own, "console"])
        await mesh.agree(anna, ben)
        nodes = anna.node, ben.node
        await until(
            lambda: all(node.beats.alive(node.now()).keys() - {node.node_key} for node in nodes)
        )
        assert sum(senders.is_sender(node, shared) for node in nodes) == 1
        assert all(senders.is_sender(node, "console") for node in nodes)
        assert senders.is_sender(ben.node, own)


async def test_the_next_step_names_what_is_paused(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        tasks = await delivered(anna, "delivered"), await anna.new("not begun")
        paused = await anna.do("pause", node="/")
        for task in tasks:
            wait = (await anna.do("why", node=task))[0]["wait"]
            assert wait["hint"] == f"mesh resume {paused['short']}"


@pytest.mark.parametrize(("awaits", "command"), [("validator", "work"), ("person", "review")])
def test_a_worker_that_exits_asks_for_approval_only_if_a_person_is_awaited(awaits, command):
    _, step = _lines("main", [], [{"short": "abcd", "awaits": [awaits]}])
    assert f"mesh {command}" in step
