"""A batch displaces nothing from the report, and watching it does not read each of its tasks."""

from __future__ import annotations

import random

import pytest

from cli.output import query
from mesh.features.index import subtrees, tallies
from mesh.features.index.tables import Facts
from mesh.features.query import period_summary, reports
from mesh.features.reporting import causes
from mesh.features.reporting.finished import account, incidents
from mesh.features.reporting.progress import batches
from mesh.features.tasks.batches import batches as task_batches
from mesh.worknode.state import families
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import iso
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import delivered, land
from tests.waiting import until

LIMIT = 4


@pytest.fixture
async def anna(tmp_path):
    async with mesh_of(tmp_path) as members:
        yield members.anna


@pytest.fixture
def short_lists(monkeypatch):
    limits = {
        account: ("READ_MAX", "REMARKS_MAX", "LISTED_MAX"),
        causes: ("NAMED_MAX",),
        period_summary: ("LISTED_MAX",),
        reports: ("NAMED_MAX",),
    }
    for module, names in limits.items():
        for name in names:
            monkeypatch.setattr(module, name, LIMIT)


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 8)
    monkeypatch.setattr(tallies, "TASKS_MIN", 2)


async def end(member, task, operation="done", **arguments):
    await member.do("claim", "bot", node=task)
    await member.do(operation, "bot", node=task, **arguments)


async def run_batch(member, count, *, under=None, key="reviews", operation="done", **arguments):
    tasks = [await member.new(f"{key} {n}", under=under, batch=key) for n in range(count)]
    for task in tasks:
        await end(member, task, operation, **arguments)
    return tasks


def titles(tasks):
    return [task["title"] for task in tasks]


async def test_a_later_batch_hides_no_landing_assumption_or_flag(anna, short_lists):
    await land(anna, await delivered(anna, "Landed"))
    await end(anna, await anna.new("Assuming"), result="Done. Assumed: prices are in euros")
    flagged = await anna.new("Flagged")
    await anna.do("claim", "bot", node=flagged)
    await anna.do("usage_record", "bot", node=flagged, overage=True)
    await anna.do("done", "bot", node=flagged)
    await run_batch(anna, 2 * LIMIT)
    report, summary = await anna.do("report"), await anna.do("period_summary")
    for listed in (report["last"], report["finished_work"], summary["done"]["tasks"]):
        assert all(title.startswith("reviews") for title in titles(listed[:LIMIT]))
        assert set(titles(listed[LIMIT:])) == {"Flagged", "Assuming", "Landed"}
    assert titles(report["flagged"]) == titles(summary["flagged"]) == ["Flagged"]
    assert sum(report["landings"].values()) == 1
    assert report["work"]["finished_in_batches"] == summary["done"]["in_batches"] == 2 * LIMIT
    text = query.report(report)
    assert "done: 11 (1 landed" in text and "and 8 in batches" in text and "euros" in text
    assert "left out" not in text and "reviews 7" not in text


async def test_an_earlier_batch_hides_no_failure(anna, short_lists):
    await run_batch(anna, 2 * LIMIT, operation="fail", reason="no quota", final=True)
    await end(anna, await anna.new("Own"), "fail", reason="its tests fail", final=True)
    report = await anna.do("report")
    (cause,) = report["causes"]
    assert titles(report["failed"]) == [*(f"reviews {n}" for n in range(LIMIT)), "Own"]
    assert (cause["count"], len(cause["tasks"])) == (2 * LIMIT + 1, LIMIT + 1)
    assert "its tests fail" in query.report(report)


async def test_a_batch_hides_no_incident(anna, monkeypatch):
    monkeypatch.setattr(incidents, "LOOKED_AT_MAX", LIMIT)
    task = await anna.new("Corrected")
    await anna.do("claim", "bot", node=task)
    await anna.do("done", "bot", node=task)
    looked_at = []
    monkeypatch.setattr(incidents, "spare_uneventful_tasks", lambda: False)
    monkeypatch.setattr(incidents, "unhandled", lambda _, task: looked_at.append(task) or [])
    await run_batch(anna, 2 * LIMIT)
    await anna.do("causes")
    assert len(looked_at) == LIMIT + 1 and anna.context.subtree(task) in looked_at


async def test_a_list_that_is_cut_says_so(anna, short_lists, monkeypatch):
    monkeypatch.setattr(batches, "BATCHES_MAX", 1)
    monkeypatch.setattr("mesh.features.reporting.progress.failure_groups._CAUSES_MAX", 1)
    for number in range(LIMIT + 1):
        await end(anna, await anna.new(f"Task {number}"))
    await run_batch(anna, 1, key="first")
    for reason in ("no quota", "no quota", "a timeout"):
        await run_batch(anna, 1, operation="fail", reason=reason, final=True)
    text = query.report(await anna.do("report"))
    assert "and 1 more batch" in text and "and 1 more failed" in text
    assert "of earlier tasks are left out" in text


async def random_change(member, rng, parents, tasks):
    if not tasks or rng.random() < 0.9:
        key = rng.choice(["a", "a", "a", "b", None])
        task = await member.new("task", under=rng.choice(parents), batch=key)
        tasks.append(task)
        if rng.random() < 0.1:
            await member.do("cancel", node=task)
            return
        session = rng.choice(["bot", "other"])
        await member.do("claim", session, node=task)
        usage = rng.choice([{"cost": 0.25}, {"input_tokens": 7, "model": "m"}, {"seconds": 3}])
        await member.do("usage_record", session, node=task, **usage)
        await member.do(rng.choice(["done"] * 8 + ["fail"]), session, node=task)
    else:
        operation, arguments = rng.choice(
            [
                ("update", {"set": [["status", "pending"]]}),
                ("update", {"set": [["amount", "2.5"]]}),
                ("move", {"under": rng.choice(parents)}),
            ]
        )
        await member.do(operation, node=rng.choice(tasks), **arguments)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(2))
async def test_tallies_give_the_same_answers_as_rows(
    anna, seed, small_pages, short_lists, monkeypatch
):
    rng, tasks, times = random.Random(seed), [], []
    parents = [await anna.new(title, kind="swarm") for title in "xy"]
    parents += [parents[0]] * 4
    for _ in range(3):
        for _ in range(25):
            await random_change(anna, rng, parents, tasks)
            await anna.do("board")
            times.append(iso(anna.node.now().wall_ms))
        since, until_ = sorted(rng.sample(times, 2))
        queries = [
            ("report", {}),
            ("report", {"node": parents[0], "since": since, "until": until_}),
            ("period_summary", {"since": since, "steps": 3}),
            ("period_summary", {"under": parents[0], "since": times[0], "steps": 1}),
        ]
        with monkeypatch.context() as patch:
            now = anna.node.now()
            patch.setattr(type(anna.node), "now", lambda _, now=now: now)
            tallied = [await anna.do(name, **arguments) for name, arguments in queries]
            patch.setattr(tallies._Tallies, "of_page", lambda *_, **__: [])
            assert tallied == [await anna.do(name, **arguments) for name, arguments in queries]
    assert any(anna.node.services.get(tallies._Tallies)._by_page.values())


async def test_a_report_decodes_only_the_latest_tasks_of_a_batch(
    anna, small_pages, short_lists, monkeypatch
):
    decode, decoded = Facts.decode, []
    monkeypatch.setattr(Facts, "decode", lambda data: decoded.append(data) or decode(data))
    counts = []
    for _ in range(2):
        for _ in range(6):
            await run_batch(anna, 8)
            await anna.do("report")
            done_ms = anna.node.now().wall_ms
            await until(lambda done_ms=done_ms: anna.node.now().wall_ms > done_ms)
        decoded.clear()
        await anna.do("report")
        await anna.do("period_summary", steps=1)
        counts.append(len(decoded))
    assert counts[1] <= counts[0] + 16 < 96


async def test_show_reads_the_children_of_a_large_parent_once(anna, monkeypatch, tmp_path):
    monkeypatch.setattr(families, "CHILDREN_READ_MAX", 4)
    parent, elsewhere = await anna.new("Coordinator"), await anna.new("Elsewhere")
    tasks = [await anna.new("child", under=parent) for _ in range(20)]
    assert (await anna.do("show", node=parent))["subitems"] == 20
    is_task, read = Store._is_task, []
    monkeypatch.setattr(Store, "_is_task", lambda *args: read.append(args) or is_task(*args))
    (path := tmp_path / "notes.txt").write_text("Notes")
    await anna.do("attach", node=parent, files=[str(path)])
    await anna.new("A decision", under=parent, kind="decision")
    await anna.do("move", node=tasks[0], under=elsewhere)
    shown = await anna.do("show", node=parent)
    assert [file["name"] for file in shown["files"]] == ["notes.txt"]
    assert (shown["subitems"], shown["children"]) == (20, 21)
    assert len({child for _, child in read}) <= 3
    await anna.do("archive", node=shown["files"][0]["id"])
    assert (await anna.do("show", node=parent))["files"] == []


async def test_the_report_names_every_task_that_is_stranded(anna, monkeypatch):
    monkeypatch.setattr(batches, "_OVERDUE_MS_MIN", 0)
    monkeypatch.setattr(batches, "_OVERDUE_FACTOR", 0)
    await run_batch(anna, 1)
    stranded = [await anna.new("stranded", batch="reviews") for _ in range(3)]
    for task in stranded:
        await anna.do("claim", "bot", node=task)
    report = await anna.do("report")
    overdue = report["batches"][0]["overdue"]
    assert (overdue["count"], {task["id"] for task in overdue["tasks"]}) == (3, set(stranded))
    shorts = " ".join(task["short"] for task in overdue["tasks"])
    assert f"mesh release --force {shorts}" in query.report(report)


async def test_a_batch_displaces_no_card_from_the_board(anna):
    await end(anna, await anna.new("Own"))
    await end(anna, await anna.new("Own"), "fail", reason="its tests fail", final=True)
    await run_batch(anna, 2 * LIMIT)
    await run_batch(anna, 2 * LIMIT, operation="fail", reason="no quota", final=True)
    for _ in range(2 * LIMIT):
        await anna.new("Waiting", batch="reviews")
    await anna.new("Own")
    plain = (await anna.do("board", limit=LIMIT))["columns"]
    whole = (await anna.do("board", limit=LIMIT, displaced=True))["columns"]
    for name in ("ended", "stuck", "ready"):
        assert titles(whole[name]["tasks"]) == [*titles(plain[name]["tasks"]), "Own"]
        assert whole[name]["count"] == 2 * LIMIT + 1


async def test_status_codes_tell_causes_apart_and_the_numbers_of_inputs_do_not(anna):
    rows = [f"row {number} is empty" for number in (404, 7, 512)]
    for reason in (*rows, "HTTP 429", "HTTP 429", "HTTP 503"):
        await run_batch(anna, 1, operation="fail", reason=reason, final=True)
    (batch,) = (await anna.do("report"))["batches"]
    groups = [(group["count"], group["reason"]) for group in batch["failures"]]
    assert groups == [(3, "row 7 is empty"), (2, "HTTP 429"), (1, "HTTP 503")]


async def test_the_headline_names_the_inputs_that_have_no_task_yet(anna):
    tasks = [await anna.new("review", batch="reviews", batch_size=5_000) for _ in range(2)]
    await end(anna, tasks[0])
    assert "50 % done, with 4,998 more to come" in query.report(await anna.do("report"))
    await anna.do("cancel", batch="reviews")
    assert "to come" not in query.report(await anna.do("report"))


async def test_cancelling_a_batch_reads_none_of_its_finished_tasks(anna, monkeypatch):
    await run_batch(anna, LIMIT)
    await run_batch(anna, 1, operation="fail", reason="no quota", final=True)
    await anna.new("Waiting", batch="reviews")
    cancel = task_batches._cancel
    read = []
    monkeypatch.setattr(task_batches, "_cancel", lambda *args: read.append(args) or cancel(*args))
    assert (await anna.do("cancel", batch="reviews"))["batch"]["cancelled"] == len(read) == 2
