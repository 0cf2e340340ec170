"""Queries over the index give the same results as reading every Worknode from the store."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import AsyncMock

import pytest

from capability.ids import WorknodeId
from mesh.core.errors import MeshError
from mesh.features.agents.usage import counted_runs, total_usage
from mesh.features.budgets.spending import spending_on
from mesh.features.index import subtrees
from mesh.features.index.items import searchable_texts
from mesh.operations.token_scope import is_within
from mesh.worknode.items import resolve as resolution
from mesh.worknode.items.view import walk
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.syntax.fuzzy_match import searchable, unaccented
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.features.index.workload import LABELS, WORDS, disable_backoff, evict, phrase, work
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.integration


def views_below(member: Member, root: WorknodeId) -> dict[WorknodeId, Any]:
    store = member.node.replica.store
    return {node: member.context.view(node) for _, node in walk(store, root)}


def scanned(member: Member, views: dict[WorknodeId, Any], query: str) -> list[str]:
    """Search by reading every text."""
    wanted, ranked, replica = unaccented(query), [], member.node.replica
    for node, view in views.items():
        title = unaccented(view["title"])
        whole = "\n".join((title, *map(unaccented, searchable_texts(read_fields(replica, node)))))
        if all(word in whole for word in wanted.split()):
            tests = (wanted == title, title.startswith(wanted), f" {wanted}" in title)
            rank = [*tests, wanted in title, wanted in whole, True].index(True)
            changed = replica.store.worknodes[node].updated[0]
            ranked.append((rank, view["status"] in ENDED, -changed, node))
    return [id_text(node) for *_, node in sorted(ranked)]


async def ids(member: Member, operation: str, **arguments: Any) -> list[str]:
    return [argument["id"] for argument in await member.do(operation, **arguments)]


async def check_lists(member: Member, random: Random, root: WorknodeId) -> None:
    views, under = views_below(member, root), id_text(root)
    for query in (*WORDS, "afé str", "画", "具合", '"', "NOT x", "\0", phrase(random)):
        assert await ids(member, "search", text=query, under=under) == scanned(member, views, query)
    every = list(views.values())
    filters = {
        (): every,
        (("limit", 3),): every[:3],
        (("kind", "deal"),): [one for one in every if one["kind"] == "deal"],
        (("kind", "task"), ("status", "done")): [one for one in every if one["stage"] == "done"],
        (("stage", "done"),): [one for one in every if one["stage"] == "done"],
        (("stage", "ready"),): [one for one in every if one["stage"] == "ready"],
        (("stage", "open"),): [v for v in every if v["stage"] not in {None, "done", "cancelled"}],
        (("label", "ui"),): [one for one in every if "ui" in one["fields"].get("labels", ())],
    }
    for options, expected in filters.items():
        assert await member.do("list", under=under, **dict(options)) == expected, options
    if every:
        assert await member.do("list", under=under, past=every[0]["id"]) == every[1:]
    tree = await member.do("tree", node=under, depth=2)
    expected_tree = walk(member.node.replica.store, root, depth_max=2)
    assert [(task["depth"], id_bytes(task["id"])) for task in tree[1:]] == list(expected_tree)


async def check_sums(member: Member, root: WorknodeId) -> None:
    replica, under = member.node.replica, id_text(root)
    below = views_below(member, root)
    views = {root: member.context.view(root), **below}
    tasks = {node: view for node, view in views.items() if view["stage"]}
    report = await member.do("report", node=under)
    assert report["by_stage"] == Counter(view["stage"] for view in tasks.values())
    assert report["by_status"] == Counter(view["status"] for view in tasks.values())
    assert report["usage"] == total_usage(r for task in tasks for r in counted_runs(replica, task))
    amounts = (float(view["fields"].get("amount", 0)) for view in views.values())
    assert sum(report["sums"].values()) == sum(amounts)
    done = {view["id"] for view in tasks.values() if view["stage"] == "done"}
    assert {one["id"] for one in report["last"]} == done
    assert sum(group["finished"] for group in report["by"]) == len(done)

    tasks.pop(root, None)
    summary = await member.do("period_summary", under=under)
    assert summary["done"]["count"] == len(done - {under}) == sum(summary["series"]["done"])
    assert summary["usage"] == total_usage(r for task in tasks for r in counted_runs(replica, task))

    ended = {t: view for t, view in tasks.items() if view["stage"] in {"done", "cancelled"}}
    times = {task: row.ended_ms for task in ended if (row := member.node.tasks.row(task))}
    latest = [ended[task] for task in sorted(ended, key=lambda t: (times[t], t), reverse=True)]
    filters: list[tuple[dict[str, Any], Any]] = [
        ({}, lambda _: True),
        ({"priority": 1}, lambda view: view["priority"] == 1),
        ({"text": "CAFÉ"}, lambda view: "café" in searchable(view["title"])),
        ({"stage": "cancelled"}, lambda view: view["stage"] == "cancelled"),
        *(({"label": x}, lambda view, x=x: x in view["fields"].get("labels", ())) for x in LABELS),
    ]
    for options, matches in filters:
        columns = (await member.do("board", under=under, limit=3, **options))["columns"]
        expected = [view["id"] for view in latest if matches(view)]
        assert [card["id"] for card in columns["ended"]["tasks"]] == expected[:3], options
        assert columns["ended"]["count"] == len(expected)
        assert sum(c["count"] for c in columns.values()) == sum(map(matches, tasks.values()))


async def check_mesh(member: Member, budgets: list[WorknodeId]) -> None:
    replica, store = member.node.replica, member.node.replica.store
    for subtree in budgets:
        below = [node for node in store.worknodes if is_within(store, node, subtree)]
        usage = total_usage(run for node in below for run in counted_runs(replica, node))
        used = spending_on(member.node, subtree)[0].used
        cost = round((usage["cost_usd"] or 0) * 1_000_000)
        unpriced = usage["unpriced_runs"]
        estimated = round(usage["estimated_cost_usd"] * 1_000_000) - cost if unpriced else 0
        assert used == (usage["runs"], usage["tokens"] or 0, cost, unpriced, estimated, unpriced)
    results = sum(store.task_state(node).result is not None for node in store.worknodes)
    assert sum(agent["completed"] for agent in (await member.do("stats"))["agents"]) == results


def resolved(member: Member, path: str) -> object:
    try:
        return resolution.resolve(member.node.replica, path)
    except MeshError as error:
        return error.message


@pytest.mark.full
@pytest.mark.parametrize("seed", range(2))
async def test_queries_match_a_scan_of_the_store(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 7)
    monkeypatch.setattr("mesh.features.monitoring.stats.ps", AsyncMock(return_value=[]))
    monkeypatch.setattr("mesh.worknode.state.finished_tasks.PAGE_TASKS", 1)
    disable_backoff(monkeypatch)
    random = Random(seed)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        items = [await anna.new("shop", kind="project")]
        roots = [anna.node.replica.store.root, WorknodeId(id_bytes(items[0]) or b"")]
        for root in roots:
            await anna.do("budget_set", node=id_text(root), runs=10_000, per="1d")
        for _ in range(3):
            await work(anna, random, items, 50)
            await evict(anna)
            await check_mesh(anna, roots)
            await work(anna, random, items, 5)
            paths = [view["path"] for view in views_below(anna, roots[0]).values()]
            paths += [path.upper() for path in paths]
            expected = [resolved(anna, path) for path in paths]
            with monkeypatch.context() as patch:
                patch.setattr(resolution, "SIBLINGS_READ_MAX", 0)
                assert [resolved(anna, path) for path in paths] == expected
            for root in roots:
                if "/.trash" not in anna.context.view(root)["path"]:
                    await check_lists(anna, random, root)
                    await check_sums(anna, root)
            await mesh.close("anna")
            anna = await mesh.open("anna")
