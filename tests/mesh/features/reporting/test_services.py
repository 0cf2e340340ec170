"""A swarm without a worker, a frozen worker and a hung run are named, and can raise alerts."""

import time

import pytest

from cli.output import query, tasks
from mesh.core.inputs import Now
from mesh.features.monitoring import senders
from mesh.features.monitoring.alerts import Alerts
from mesh.features.monitoring.checks import CHECKS
from mesh.features.reporting.problems import unserved_swarms
from mesh.features.reporting.progress import batches
from mesh.features.runs import takers
from mesh.storage.worker_status import RunningStep
from tests.mesh.features.members import mesh_of
from tests.mesh.features.statuses import PlayedWorker

pytestmark = pytest.mark.full

(WORKERS,) = (check for check in CHECKS if check.name == "workers")


async def problems_after(member, seconds):
    """Return the problems of `workers` as they are once the present ones have lasted *seconds*."""
    await WORKERS.probe(member.node, "")
    began = member.node.services.get(unserved_swarms._Outages).began
    for swarm, at in began.items():
        began[swarm] = Now(member.node.now().mono_ms - 1_000 * seconds, at.wall_ms)
    return await WORKERS.probe(member.node, "")


async def test_by_default_a_swarm_without_a_worker_says_so_only_in_words(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm, other = [await anna.new(title, kind="swarm") for title in ("Uploads", "Other")]
        task = await anna.new("one", under=swarm)
        await anna.new("for a person", under=swarm, assignee=["anna"])
        await anna.new("outside any swarm")
        why, report = await anna.do("why", node=task), await anna.do("report")
        assert why[0]["wait"] is None and report["causes"] == []
        assert (
            why[0]["unserved"]["id"]
            == (await anna.do("show", node=task))["unserved"]["id"]
            == swarm
        )
        assert [(it["id"], it["ready"]) for it in report["unserved"]] == [(swarm, 1)]
        assert "no worker is running for its swarm, /acme/Uploads" in tasks.why(why)
        assert "/acme/Uploads: 1 ready task" in query.report(report)
        assert await problems_after(anna, 86_400) == []
        await PlayedWorker(anna, under=other).take()
        assert (await anna.do("why", node=task))[0]["unserved"], "that worker is elsewhere"
        worker = PlayedWorker(anna, under=swarm)
        await anna.new("first", under=swarm, priority="0")
        await worker.take()
        assert (await anna.do("report"))["unserved"] == []
        worker.freeze()
        report = await anna.do("report")
        assert len(report["unserved"]) == len(report["frozen"]) == 1
        assert "frozen workers:" in query.report(report)
        assert await problems_after(anna, 86_400) == []


async def test_each_outage_that_outlasts_alert_after_raises_an_alert(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, alerts = mesh.anna, Alerts()
        swarm = await anna.new("Uploads", kind="swarm", set=[["alert_after", "2m"]])
        assert await problems_after(anna, 999) == [], "without a task, nothing is missed"
        for _ in range(2):
            task = await anna.new("one", under=await anna.new("group", kind="project", under=swarm))
            wait = (await anna.do("why", node=task))[0]["wait"]
            assert (wait["code"], wait["needs_person"]) == ("no_worker", False)
            assert await problems_after(anna, 100) == []
            (alert,) = alerts.update(WORKERS, await problems_after(anna, 120), 0)
            assert "/acme/Uploads has ready tasks" in alert.problem.found
            (cause,) = (await anna.do("report"))["causes"]
            assert (cause["code"], cause["is_alert"], cause["count"]) == ("no_worker", True, 1)
            worker = PlayedWorker(anna, under=swarm)
            assert await worker.take() == task
            (alert,) = alerts.update(WORKERS, await problems_after(anna, 120), 1)
            assert alert.is_over
            await worker.end()


async def test_only_a_task_that_no_known_worker_would_take_counts(tmp_path, monkeypatch):
    monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        swarm = await anna.new("Uploads", kind="swarm", set=[["alert_after", "1s"]])
        await mesh.agree(anna, ben)
        worker = PlayedWorker(ben, under=swarm, skills="cpu")
        await worker.take()
        await takers.publish(ben.node)
        await anna.new("backlog", under=swarm)
        await anna.new("assigned", under=swarm, assignee=["anna"], set=[["skills", "gpu"]])
        await mesh.agree(anna, ben)
        assert await problems_after(anna, 9) == []
        starved = await anna.new("starved", under=swarm, set=[["skills", "gpu"]])
        assert len(await problems_after(anna, 9)) == 1
        await anna.do("cancel", node=starved)
        worker.freeze()
        await takers.publish(ben.node)
        await mesh.agree(anna, ben)
        frozen, *_ = await problems_after(anna, 0)
        assert frozen.found.endswith("of /acme/Uploads on ben is frozen")


async def test_an_older_node_with_the_same_channel_is_no_sender_of_these_alerts(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        members = [mesh.anna, await mesh.join("ben")]
        older, newer = sorted(members, key=lambda member: member.node.node_key)
        await mesh.anna.new(
            "one", under=await mesh.anna.new("S", kind="swarm", set=[["alert_after", "1s"]])
        )
        await mesh.agree(*members)
        channel = "https://chat.example/hook"
        await senders.publish_channels(older.node, [channel])
        await senders.publish_channels(newer.node, [channel], ["swarms"])
        await mesh.agree(*members)
        assert not senders.is_sender(newer.node, channel)
        assert senders.is_sender(newer.node, channel, "swarms")


async def test_a_run_far_slower_than_its_siblings_is_named_with_its_step(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Uploads", kind="swarm")
        hung, coding = await anna.new("hung", under=swarm), await anna.new("coding")
        worker = PlayedWorker(anna, under=swarm)
        assert await worker.take() == hung
        worker.beat(steps=(RunningStep(hung, "embed", round(1_000 * time.time())),))
        await anna.do("claim", "agent", node=coding)
        monkeypatch.setattr(batches, "_OVERDUE_FACTOR", 0)
        assert (await anna.do("report"))["overdue"] == [], "it has only begun"
        monkeypatch.setattr(batches, "_OVERDUE_MS_MIN", 0)
        assert (await anna.do("report"))["overdue"] == [], "there is nothing to compare it with"
        for parent in (swarm, None):
            sibling = await anna.new("quick", under=parent)
            await anna.do("claim", "other", node=sibling)
            await anna.do("done", "other", node=sibling)
        report = await anna.do("report")
        assert [(it["id"], it["step"]) for it in report["overdue"]] == [(hung, "embed")]
        assert "and is in the step embed" in query.report(report)
        monkeypatch.setattr(batches, "_OVERDUE_MS_MIN", 3_600_000)
        assert (await anna.do("report"))["overdue"] == []


async def test_a_swarms_summary_counts_the_errors_that_used_no_attempt(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Uploads", kind="swarm")
        spared, failed, _ = [await anna.new(title, under=swarm) for title in "abc"]
        for attempt in (1, 2):
            await anna.do("claim", "w", node=spared)
            for _ in range(2):
                note = {"attempt": attempt, "kind": "error", "text": f"OSError: no file {attempt}"}
                await anna.do("worker_note", "w", node=spared, **note)
            await anna.do("release", "w", node=spared)
        await anna.do("claim", "w", node=spared)
        await anna.do("done", "w", node=spared)
        await anna.do("claim", "w", node=failed)
        await anna.do("fail", "w", node=failed, reason="KeyError: 'x'")
        summary = await anna.do("swarm_summary", under=swarm)
        assert [(it["count"], it["task"]["id"]) for it in summary["failures"]] == [
            (2, spared),
            (1, failed),
        ]
        assert (summary["errors"], summary["ready"], summary["run_times"]["count"]) == (3, 1, 1)
        assert summary["ready_since"]


async def test_each_released_run_says_why_it_has_ended(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("one")
        for session, operation, arguments in (
            ("w", "worker_abandon", {}),
            ("boss", "release", {"force": True}),
            ("w", "release", {}),
            ("w", "release", {"later": "5m"}),
        ):
            await anna.do("claim", "w", node=task)
            await anna.do(operation, session, node=task, **arguments)
        runs = (await anna.do("show", node=task))["attempts"]
        assert {run["outcome"] for run in runs} == {"released"}
        assert [run["cause"] for run in runs] == ["interrupted", None, None, "deferred"]
        stopped, forced, plain, deferred = (run["explanation"] for run in runs)
        assert (stopped, plain) == ("its worker was stopped", None)
        assert forced.startswith("released by ") and deferred.startswith("deferred for 5")
