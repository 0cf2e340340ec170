"""The report counts the user's tasks, tells how far they are, and fits the terminal."""

from __future__ import annotations

import pytest

from cli.output import query, tree
from cli.output.render import cell_width
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.features.query.work_totals import percent
from mesh.features.tasks.claiming.stacking import Layer, layer_write
from mesh.worknode.items.resolve import resolve
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import (
    BASE,
    as_lander,
    commit_of,
    deliver,
    delivered,
    land,
    proposed,
)
from tests.mesh.features.tasks.goals.planning import propose

pytestmark = pytest.mark.integration
PARTS = ("done", "awaiting_person", "unfinished", "cancelled")


@pytest.fixture
async def anna(tmp_path):
    async with mesh_of(tmp_path) as members:
        yield members.anna


async def parts(member, **arguments):
    work = (await member.do("report", **arguments))["work"]
    assert sum(work[part] for part in PARTS) == work["tasks"]
    return tuple(work[part] for part in PARTS)


async def finish(member, task, session="agent"):
    await member.do("claim", session, node=task)
    await member.do("done", session, node=task)


async def stacked(member, title, on):
    task = await delivered(member, title, pull_request=True)
    await member.do("dep_add", node=task, on=on)
    layer = Layer(1, on, commit_of(on))
    await member.node.submit([layer_write(resolve(member.node.replica, task), layer)])
    return task


async def test_checks_are_not_counted_as_work_and_released_keys_still_count_them(anna):
    await anna.do("gate_add", name="tests", run="make test")
    task = await anna.new("one")
    await finish(anna, task)
    (check,) = await anna.do("list", under=task, kind="task")
    await anna.do("claim", "validator", node=check["id"])
    await anna.do("gate_verdict", "validator", node=check["id"], findings=["it is wrong"])
    await anna.do("done", "validator", node=check["id"])
    report = await anna.do("report")
    assert (report["tasks"], report["percent"], report["finished"]) == (2, 50, 1)
    assert [report["work"][key] for key in ("tasks", "percent", "finished", "by")] == [1, 0, 0, []]
    text = query.report(report)
    assert text.startswith("acme: 1 task, 0 % done\n")
    assert "done: 0" in text and "Check:" not in text
    assert (await anna.do("period_summary"))["checks_done"] == 1


async def test_finished_work_behind_reviews_is_told_apart_and_named(anna):
    project = await anna.new("Project", kind="project")
    await land(anna, await delivered(anna, "landed"))
    await proposed(anna, "alone", 1)
    low = await proposed(anna, "low", 2)
    middle = await stacked(anna, "middle", low)
    top = await stacked(anna, "top", middle)
    await anna.new("not begun", after=[top, low])
    await delivered(anna, "in the queue")
    await anna.do("cancel", node=await anna.new("dropped"))
    report = await anna.do("report")
    assert await parts(anna) == (1, 4, 2, 1)
    held = {t["title"]: t["holds_up"] for cause in report["causes"] for t in cause["tasks"]}
    assert held == {"low": 3, "alone": 0}
    behind = {t["title"]: t["behind"] and t["behind"]["id"] for t in report["work"]["awaiting"]}
    assert behind == {"alone": None, "low": None, "middle": low, "top": low}
    text = query.report(report)
    assert "1 done, 4 finished but waiting for a person, 2 unfinished, 1 cancelled" in text
    assert text.index("low  (holds up 3 tasks)") < text.index("alone")
    assert f"top  (behind {low[:8]})" in text
    await anna.do("move", node=top, under=project)
    assert await parts(anna, node=project) == (0, 1, 0, 0), "its review is outside the subtree"


async def test_a_task_behind_two_reviews_is_counted_once_for_both(anna):
    await anna.do("gate_add", name="read", human=True)
    first, second = await anna.new("first"), await anna.new("second")
    await anna.new("both", after=[first, second])
    await anna.new("one", after=[second])
    for task in (first, second):
        await finish(anna, task)
    report = await anna.do("report")
    (cause,), text = report["causes"], query.report(report)
    assert text.index("second  (holds up 2 tasks)") < text.index("first  (holds up 1 task)")
    assert cause["holds_up"] == 2


async def test_a_proposed_breakdown_is_not_finished_work(anna):
    goal = await anna.new("goal", breakdown=True)
    await propose(anna, goal)
    assert await parts(anna) == (0, 0, 3, 0)
    review = (await anna.do("report"))["causes"][0]
    assert (review["code"], review["holds_up"]) == ("review", 2)


def test_a_share_is_all_or_nothing_only_if_it_is():
    assert [percent(part, 1_000) for part in (0, 1, 667, 999, 1_000)] == [0, 1, 67, 99, 100]
    assert percent(0, 0) is None


async def test_workers_are_named_by_machine_across_restarts(anna):
    for job, pid, name in ((1, 4711, ""), (2, 4711, ""), (1, 815, ""), (1, 99, "fast")):
        session, task = job_session(job, Process(pid, "1"), name), await anna.new("task")
        await finish(anna, task, session)
    await anna.do("gate_add", name="read", human=True)
    await finish(anna, await anna.new("waits"), job_session(1, Process(4711, "1")))
    report = await anna.do("report")
    rows = [(row["who"], row["finished"]) for row in report["work"]["by"]]
    assert rows == [("worker at anna", 3), ("fast worker at anna", 1)]
    assert len(report["by"]) == 4
    assert "delivered by worker at anna" in query.report(report)


async def test_each_model_has_its_runs_cost_and_share_that_landed(anna):
    async def run(task, model, cost):
        await anna.do("claim", "agent", node=task)
        await anna.do("usage_record", "agent", node=task, agent="claude", model=model, cost=cost)

    easy, hard, waits, same, undone = [await anna.new(title) for title in "abcde"]
    await run(hard, "small", 0.25)
    await deliver(anna, hard)
    await as_lander(anna, "reject", hard, reason="it conflicts", cause="conflict")
    models = {easy: "small", hard: "large", waits: "large", same: "small", undone: "small"}
    for task, model in models.items():
        await run(task, model, 1)
        await deliver(anna, task)
    await as_lander(anna, "accept", same, branch="main", commit=BASE)
    for task in (easy, hard, undone):
        await land(anna, task)
    await anna.do("reopen", node=undone)
    report = await anna.do("report")
    keys = ("model", "landed", "not_landed", "pending", "other", "percent_landed")
    assert [[model[key] for key in keys] for model in report["models"]] == [
        ["small", 1, 2, 0, 1, 33],
        ["large", 1, 0, 1, 0, 100],
    ]
    assert [model["usage"]["cost_usd"] for model in report["models"]] == [3.25, 2]
    assert "$2.00; 1 landed, 1 pending" in query.report(report)
    assert (await anna.do("report", until="2020-01-01"))["models"] == []


async def test_a_reason_goes_once_the_task_has_recovered(anna):
    async def texts():
        shown = tree.show(await anna.do("show", node=task)).partition("  runs")[0]
        return shown, query.report(await anna.do("report"))

    task = await delivered(anna, "task")
    await as_lander(anna, "reject", task, reason="no libfoo")
    assert all("no libfoo" in text for text in await texts())
    await deliver(anna, task)
    assert not any("no libfoo" in text for text in await texts())
    await land(anna, task)
    await anna.do("reopen", node=task)
    await anna.do("update", node=task, set=[["max_retries", 0]])
    await anna.do("claim", "agent", node=task)
    await anna.do("fail", "agent", node=task)
    report = await anna.do("report")
    assert "libfoo" not in str([report["failed"], report["causes"]]) and report["failed"]


async def test_lines_fit_the_terminal(anna, monkeypatch):
    titles = (
        "ログイン画面を新しい認証基盤に移行する" * 3,
        "👩‍👩‍👧 é\t" * 30,
        "x" * 150,
        "a\rb\x1b[31m c",
    )
    for number, title in enumerate(titles, 1):
        await stacked(anna, title, await proposed(anna, title, number))
        await land(anna, await delivered(anna, title), flaky=True)
        task = await anna.new(title, set=[["max_retries", 0]])
        await anna.do("claim", "agent", node=task)
        await anna.do("usage_record", "agent", node=task, agent="codex", model=title[:60])
        await anna.do("fail", "agent", node=task, reason=f"Error: {title} {title}")
    reports = await anna.do("report"), await anna.do("report", queue=True)
    for width in (30, 60, 80, 120):
        monkeypatch.setenv("COLUMNS", str(width))
        lines = [line for report in reports for line in query.report(report).split("\n")]
        assert max(map(cell_width, lines)) <= width
        assert not {"\t", "\r", "\x1b"} & set("".join(lines))
        assert any(line.lstrip().startswith("Error:") for line in lines)
        assert width < 60 or "    → https://forge.example/acme/app/pull/1" in lines
