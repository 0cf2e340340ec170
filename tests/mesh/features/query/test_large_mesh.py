"""What a read costs follows its answer, and each shortcut gives the answer of the long way."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from contextvars import ContextVar
from math import inf
from random import Random

import pytest
import trio
import trio.testing

from mesh.core.errors import LocalError, Precondition
from mesh.core.progress import report_progress_to
from mesh.features.agents.usage import counted_runs, total_usage
from mesh.features.index import subtrees, tallies
from mesh.features.index.service import current_index
from mesh.features.index.usage_sums import usage_below
from mesh.features.landing import last_landing
from mesh.features.query import durations, listing, reports, sql
from mesh.features.reporting.finished.plain_tasks import PlainTasks, read_plain
from mesh.features.reporting.waiting import unknown_calls
from mesh.features.runs.once_questions import keep_closing
from mesh.features.splits.host_lists import keep_settling
from mesh.features.tree import task_history
from mesh.operations import timeslice
from mesh.worknode.items.view import walk
from mesh.worknode.state import record_cache
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.workload import disable_backoff, routine_work, work
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import REPOSITORY, delivered, land, merge_of
from tests.work import counted

LISTS = (
    {},
    {"kind": "project"},
    {"label": "ui"},
    {"stage": "done"},
    {"where": "title ~ cart"},
    {"archived": True},
    {"sort": "-created"},
    {"sort": "created", "where": "priority = 1"},
    {"sort": "-updated"},
    {"sort": "priority"},
    {"text": "caf", "sort": "-title"},
    {"text": "caf"},
    {"text": "a", "where": "priority = 2"},
    {"mine": True},
)
QUERIES = (
    "SELECT status, count(*) FROM tasks GROUP BY status",
    "SELECT id, kind, status, parent, depth FROM worknodes",
    'SELECT "TITLE", due, estimate_s, created_by FROM Tasks',
    "SELECT t.* FROM tasks t",
    "SELECT count(*) FROM tasks NATURAL JOIN worknodes",
    "SELECT count(*) FROM tasks JOIN worknodes USING (title)",
    "SELECT name, other FROM links",
    "SELECT short, text FROM comments JOIN worknodes ON node = id",
    "SELECT * FROM results",
)


@pytest.fixture
async def anna(tmp_path, monkeypatch):
    """A node on which a few dozen items count as many."""
    disable_backoff(monkeypatch)
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 8)
    monkeypatch.setattr(subtrees, "_STEP_ROWS", 2)
    monkeypatch.setattr(tallies, "TASKS_MIN", 2)
    monkeypatch.setattr(task_history, "FEW_WORKNODES", 1)
    monkeypatch.setattr(listing, "_SPARE_CANDIDATES", 0)
    monkeypatch.setattr(timeslice, "SLICE_S", inf)
    async with mesh_of(tmp_path) as mesh:
        yield mesh.anna


async def finish(member, count, **options):
    for number in range(count):
        task = await member.new(f"filler {number}", **options)
        await member.do("claim", "bo", node=task)
        await member.do("usage_record", "bo", node=task, cost=0.25)
        await member.do("done", "bo", node=task, result="Sold")


async def packed_store(member, monkeypatch):
    """Return the store with all records packed, as after a start."""
    await member.node.settled()
    store = member.node.replica.store
    monkeypatch.setattr(record_cache, "HOT_MAX", 0)
    store.worknodes.cool()
    assert not store.worknodes.hot()
    return store


async def calls_of(member, operation, **arguments):
    await current_index(member.node)
    await member.do(operation, **arguments)
    with counted() as work_done:
        await member.do(operation, **arguments)
    return work_done.calls


@pytest.mark.full
@pytest.mark.parametrize("seed", range(2))
async def test_a_page_is_a_part_of_the_whole_list(anna, monkeypatch, seed):
    await work(anna, Random(seed), [], 200)
    with monkeypatch.context() as patch:
        patch.setattr(subtrees, "_SORTED_MAX", -1)
        patch.setattr(listing, "_may_be_mine", lambda _: _given(subtrees.EVERYTHING))
        whole = [await anna.do("list", "ada", **options) for options in LISTS]
    for options, items in zip(LISTS, whole, strict=True):
        assert await anna.do("list", "ada", **options) == items
        assert await anna.do("list", "ada", limit=2, **options) == items[:2]
        for number, item in enumerate(items, 1):
            page = await anna.do("list", "ada", limit=2, past=item["id"], **options)
            assert page == items[number : number + 2]


async def _given(value):
    return value


@pytest.mark.parametrize(
    "sort", ["created", "-created", "title", "-title", "priority", "-priority"]
)
async def test_a_sorted_page_follows_its_item_even_if_that_no_longer_matches(anna, sort):
    project = await anna.new("Project", kind="project")
    for title, priority in zip("cabbdac", ("2", None, "1", "2", None, "2", "0"), strict=True):
        await anna.new(title, under=project, priority=priority)
    options = {"under": project, "stage": "ready", "sort": sort}
    items = await anna.do("list", **options)
    assert len(items) == 7
    for number, item in enumerate(items, 1):
        assert await anna.do("list", limit=2, past=item["id"], **options) == items[number:][:2]
    await anna.do("cancel", node=items[2]["id"])
    assert await anna.do("list", past=items[2]["id"], **options) == items[3:]


@pytest.mark.parametrize("sort", [None, "-created", "title"])
async def test_a_page_cannot_follow_an_item_outside_the_list(anna, sort):
    project, other = await anna.new("Project", kind="project"), await anna.new("Other")
    await anna.new("Inside", under=project)
    for past in project, other:
        with pytest.raises(Precondition):
            await anna.do("list", under=project, past=past, sort=sort)


@pytest.mark.full
@pytest.mark.parametrize(
    ("operation", "arguments"),
    [
        ("list", {"stage": "done", "limit": 1}),
        ("list", {"kind": "deal"}),
        ("list", {"past": "/Last"}),
        ("list", {"sort": "-created", "limit": 1}),
        ("show", {"node": "/Shop"}),
        ("report", {"answer": "short"}),
        ("period_summary", {"steps": 1}),
        ("status_counts", {}),
        ("sql", {"query": "SELECT 1"}),
    ],
)
async def test_a_read_does_not_follow_the_finished_tasks(anna, monkeypatch, operation, arguments):
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 32)
    monkeypatch.setattr(reports, "SHORT_MAX", 2)
    for name in "READ_MAX", "REMARKS_MAX", "LISTED_MAX":
        monkeypatch.setattr(f"mesh.features.reporting.finished.account.{name}", 2)
    monkeypatch.setattr("mesh.features.reporting.finished.incidents.LOOKED_AT_MAX", 2)
    shop = await anna.new("Shop", kind="project")
    await anna.new("Last", kind="project")
    await finish(anna, 64, under=shop)
    before = await calls_of(anna, operation, **arguments)
    await finish(anna, 64, under=shop)
    # The tasks add two pages. A report makes 70 calls for a row that it decodes, a list 6 for one
    # that it passes.
    per_task_max = 35 if operation in {"report", "period_summary"} else 3
    assert await calls_of(anna, operation, **arguments) < before + 64 * per_task_max


@pytest.mark.parametrize(
    ("operation", "arguments"),
    [("list", {"mine": True}), ("redrive", {"node": "/Small"})],
)
async def test_a_read_does_not_follow_the_open_tasks_of_others(
    anna, monkeypatch, operation, arguments
):
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 1_024)
    await anna.new("Own", under=await anna.new("Small", kind="project"))
    large, counts = await anna.new("Large", kind="project"), []
    for _ in range(2):
        for number in range(32):
            await anna.new(f"open {number}", under=large)
        counts.append(await calls_of(anna, operation, **arguments))
    assert counts[1] < counts[0] + 2 * 32


@pytest.mark.full
@pytest.mark.parametrize("seed", range(3))
async def test_what_is_kept_equals_a_fresh_value(anna, seed):
    random, items = Random(seed), []
    replica = anna.node.replica
    plain = PlainTasks.of(anna.node)
    for _ in range(40):
        await work(anna, random, items, 5)
        with suppress(LocalError):
            await anna.do("tell", "@pat", to=random.choice(items), text="Use euros", person=True)
        index = await current_index(anna.node)
        for root in replica.store.root, *map(anna.context.subtree, items[:8]):
            below = [item for _, item in walk(replica.store, root)]
            fresh = total_usage(run for item in below for run in counted_runs(replica, item))
            assert (await usage_below(index, root)).total() == fresh
        for task, known in plain._known.items():
            assert known == read_plain(anna.node, task, is_done=known.is_done)
        await anna.do("report")


@pytest.mark.parametrize("seed", range(2))
async def test_a_search_of_packed_records_misses_no_field(anna, monkeypatch, seed):
    await work(anna, Random(seed), [], 60)
    store = await packed_store(anna, monkeypatch)
    fields = {it: {key[1] for key in store.worknodes[it].cells} for it in store.unfinished()}
    names = set().union(*fields.values())
    assert len(names) > 5
    for name in names:
        assert {it for it in fields if name in fields[it]} <= {*store.unfinished_with(name[:6])}


async def test_services_of_rare_fields_decode_no_plain_task_at_their_start(anna, monkeypatch):
    tasks = {id_bytes(await anna.new(f"open {number}")) for number in range(8)}
    await packed_store(anna, monkeypatch)
    read, get = set(), record_cache.RecordCache.get

    def noting(records, item):
        if is_watched.get():
            read.add(item)
        return get(records, item)

    # The node's other services began before this, and so do not see it.
    is_watched = ContextVar("is_watched", default=False)
    monkeypatch.setattr(record_cache.RecordCache, "get", noting)
    is_watched.set(True)
    async with trio.open_nursery() as services:
        services.start_soon(keep_closing, anna.node)
        services.start_soon(keep_settling, anna.node)
        await trio.testing.wait_all_tasks_blocked()
        services.cancel_scope.cancel()
    anna.node.services.get(unknown_calls._Candidates).feed = ChangeFeed()
    assert unknown_calls.with_due_calls(anna.node) == []
    assert read.isdisjoint(tasks)


async def test_a_plain_task_is_flagged_once_its_project_or_it_has_changed(anna):
    project = await anna.new("Project", kind="project")
    await finish(anna, 1, under=project)
    (task,) = await anna.do("list", under=project)
    plain = PlainTasks.of(anna.node)
    changes = [
        ("update", {"node": project, "title": "Renamed"}),
        ("tell", {"to": "all", "text": "Use euros"}),
        ("usage_record", {"node": task["id"], "session": "bo", "overage": True}),
    ]
    for operation, arguments in changes:
        assert not (await anna.do("report"))["flagged"] and plain._known
        await anna.do(operation, **arguments)
        await current_index(anna.node)
        assert not plain._known
    assert [it["id"] for it in (await anna.do("report"))["flagged"]] == [task["id"]]


@pytest.mark.full
@pytest.mark.parametrize("seed", range(2))
async def test_sums_and_small_subtrees_give_the_reports_of_a_scan(anna, monkeypatch, seed):
    random, items = Random(seed), []
    await finish(anna, 24)
    await work(anna, random, items, 150)
    await routine_work(anna, random, items)
    await finish(anna, 12, batch="reviews")
    monkeypatch.setattr(reports, "NAMED_MAX", 3)
    monkeypatch.setattr("mesh.features.query.period_summary.LISTED_MAX", 3)

    async def answers():
        found = []
        for root in "/", *items[:10]:
            report = await anna.do("report", node=root)
            summary = await anna.do("period_summary", under=root, steps=1)
            report.pop("until"), summary.pop("until"), summary.pop("since")
            found += report | {"batches": None}, summary, await anna.do("board", under=root)
        return found

    quick = await answers()
    monkeypatch.setattr(subtrees, "small_subtree", lambda *_: None)
    monkeypatch.setattr(tallies._Tallies, "of_page", lambda *_, **__: [])
    monkeypatch.setattr(PlainTasks, "find", lambda *_, **__: None)
    assert quick == await answers()


async def test_a_short_report_differs_only_in_its_latest_tasks(anna, monkeypatch):
    monkeypatch.setattr(reports, "SHORT_MAX", 2)
    await finish(anna, 20)
    whole, short = await anna.do("report"), await anna.do("report", answer="short")
    assert short == whole | {"last": whole["last"][:2], "until": short["until"]}


async def test_a_large_project_has_its_usage_or_says_why_not(anna, monkeypatch):
    monkeypatch.setattr(task_history, "SUMMED_WORKNODES_MAX", 2)
    project = await anna.new("Shop", kind="project")
    await finish(anna, 3, under=project)
    await current_index(anna.node)
    assert (await anna.do("show", node=project))["usage"]["cost_usd"] == 0.75
    assert not anna.context.warnings
    monkeypatch.setattr(task_history, "ready_index", lambda _: _given(None))
    assert (await anna.do("show", node=project))["usage"] is None
    assert "search index" in anna.context.warnings[0]


async def test_statuses_are_counted_as_they_are_listed(anna):
    items = []
    await work(anna, Random(1), items, 60)
    for root in "/", *items[:5]:
        listed = await anna.do("list", under=root, kind="task")
        assert await anna.do("status_counts", under=root) == Counter(it["status"] for it in listed)


@pytest.mark.full
async def test_a_query_gets_the_rows_of_a_whole_copy(anna, monkeypatch):
    await work(anna, Random(1), [], 150)
    await finish(anna, 1)
    quick = [await anna.do("sql", query=query) for query in QUERIES]
    monkeypatch.setattr(sql._Needs, "of", lambda _: sql._Needs())
    assert quick == [await anna.do("sql", query=query) for query in QUERIES]
    assert all(result["rows"] for result in quick)


@pytest.mark.parametrize(
    ("limit", "operation", "arguments"),
    [
        ("sql.ROWS_MAX", "sql", {"query": "SELECT id FROM tasks"}),
        ("listing.WORKNODES_MAX", "list", {"limit": 2}),
        ("listing.WORKNODES_MAX", "tree", {"limit": 2}),
    ],
)
async def test_an_answer_that_is_cut_says_so(anna, monkeypatch, limit, operation, arguments):
    await finish(anna, 3)
    await anna.do(operation, **arguments)
    assert not anna.context.warnings
    monkeypatch.setattr(f"mesh.features.query.{limit}", 2)
    answer = await anna.do(operation, **arguments)
    assert len(answer["rows"] if operation == "sql" else answer) == 2
    assert "only the first 2" in anna.context.warnings[0]


async def test_a_long_copy_shows_its_progress(anna, monkeypatch):
    monkeypatch.setattr(sql, "_INSERT_BATCH", 2)
    await finish(anna, 3)
    lines = []
    with report_progress_to(lines.append):
        await anna.do("sql", query="SELECT title FROM tasks")
    assert any(line.startswith("copying the tree: 2 of") for line in lines)


async def test_the_last_landing_is_found_without_reading_the_earlier_ones(anna, monkeypatch):
    tasks = [await delivered(anna, f"Change {number}") for number in range(4)]
    for task in reversed(tasks):
        await land(anna, task)
    read, landing_of = [], last_landing.landing_of
    monkeypatch.setattr(last_landing, "landing_of", lambda *it: read.append(it) or landing_of(*it))
    last = await anna.do("landing_last", branch="main", repository=REPOSITORY)
    assert last == {"commit": merge_of(tasks[0])} and len(read) == 1


async def test_a_duration_is_predicted_without_reading_many_siblings(anna, monkeypatch):
    monkeypatch.setattr(durations, "_SIBLINGS_MAX", 3)
    await finish(anna, 4)
    task = await anna.new("Next")
    await current_index(anna.node)
    monkeypatch.delattr(durations, "took_s")
    assert (await anna.do("show", node=task))["expected_s"] is not None


async def test_a_swarm_is_listed_by_its_label(anna):
    swarm = await anna.new("Shop", kind="swarm", set=[["labels", "Über VIP"]])
    await anna.new("Other", kind="swarm")
    assert [it["id"] for it in await anna.do("list", label="über vip")] == [swarm]


async def test_a_redrive_writes_many_tasks_in_one_entry(anna):
    for number in range(20):
        task = await anna.new(f"order {number}")
        await anna.do("claim", "bo", node=task)
        await anna.do("fail", "bo", node=task, reason="declined", final=True)
    await anna.node.seal()
    before, lines = anna.node.replica.table.last, []
    with report_progress_to(lines.append):
        requeued = await anna.do("redrive")
    assert [task["status"] for task in requeued] == ["pending"] * 20
    assert anna.node.replica.table.last == before + 2
    assert lines == ["requeued 16 of 20 tasks", "requeued 20 of 20 tasks"]
