"""The commands and options that users of other trackers type."""

import json
from random import Random

import pytest

from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.features.tree.batch import parse_plan
from tests.mesh.features.single_node import single_node

pytestmark = pytest.mark.full


def warnings(mesh):
    text = " ".join(mesh.context.warnings)
    mesh.context.warnings.clear()
    return text


async def test_options_work_alike_on_create_update_and_list(tmp_path):
    async with single_node(tmp_path) as mesh:
        epic, source = await mesh.new("epic", kind="project"), await mesh.new("source")
        options = {"description": "Steps", "type": "bug", "priority": "1", "under": epic}
        sets = {"label": ["web,ui"], "assignee": ["me"], "discovered_from": [source]}
        created = await mesh.do("create", "ada", title="a", **options, **sets)
        updated = await mesh.do("update", "ada", node=await mesh.new("b"), **options, **sets)
        assert created["fields"] | {"title": "b"} == updated["fields"]
        assert (created["fields"]["assignees"], updated["parent"]) == (["ada"], epic)
        for name, value in (options | {"label": "ui", "assignee": "me"}).items():
            result = await mesh.do("list", "ada", **{name: value})
            assert [task["title"] for task in result] == ["a", "b"], name
        assert [task["title"] for task in await mesh.do("list", type="task")] == ["source"]
        changed = await mesh.do("update", node=created["id"], append="More", remove_label=["ui"])
        assert changed["fields"]["description"] == "Steps\n\nMore"
        assert changed["fields"]["labels"] == ["web"]


@pytest.mark.parametrize(
    ("kind", "statuses"),
    [
        ("task", ["completed", "pending", "cancelled", "pending"]),
        ("project", ["completed", "active", "cancelled", "active"]),
        ("issue", ["resolved", "open", "wont_fix", "open"]),
    ],
)
async def test_close_cancel_and_reopen_use_the_statuses_of_the_kind(tmp_path, kind, statuses):
    async with single_node(tmp_path) as mesh:
        item = await mesh.new("x", kind=kind)
        steps = ("close", "reopen", "cancel", "reopen")
        assert [
            (await mesh.do(step, node=item, reason="r"))["status"] for step in steps
        ] == statuses
        await mesh.do("reopen", node=item)
        assert "already open" in warnings(mesh)


async def test_close_does_not_pass_a_gate(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="read", human=True)
        task = await mesh.new("x")
        with pytest.raises(Precondition):
            await mesh.do("close", node=task)
        await mesh.do("claim", node=task)
        assert (await mesh.do("close", node=task))["stage"] == "review"


async def test_dependants_of_a_duplicate_wait_for_the_original(tmp_path):
    async with single_node(tmp_path) as mesh:
        original, copy = await mesh.new("original"), await mesh.new("copy")
        last = await mesh.new("last", after=[await mesh.new("next", after=[copy])])
        assert (await mesh.do("close", node=copy, duplicate_of=original))["stage"] == "cancelled"
        assert await mesh.ready() == ["original"]
        causes = [(reason["title"], reason["depth"]) for reason in await mesh.do("why", node=last)]
        assert causes == [("last", 0), ("next", 1), ("original", 2)]


async def test_defer_releases_the_callers_claim_and_can_be_undone(tmp_path):
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        await mesh.do("claim", node=task)
        assert (await mesh.do("defer", node=task, until="in 3 days"))["stage"] == "waiting"
        assert (await mesh.do("defer", node=task, until="now"))["stage"] == "ready"


async def test_unarchive_restores_the_last_parent(tmp_path):
    async with single_node(tmp_path) as mesh:
        project, task = await mesh.new("p", kind="project"), await mesh.new("x")
        await mesh.do("move", node=task, under=project)
        await mesh.do("delete", node=[task, project])
        with pytest.raises(Precondition):
            await mesh.do("unarchive", node=task)
        await mesh.do("unarchive", node=project)
        assert (await mesh.do("unarchive", node=task))["parent"] == project


async def test_writes_without_their_evident_effect_warn(tmp_path):
    async with single_node(tmp_path) as mesh:
        project, task = await mesh.new("p", kind="project"), await mesh.new("x")
        assert warnings(mesh) == ""
        await mesh.do("update", node=task, set=[["parent", project]])
        assert "--under" in warnings(mesh)
        await mesh.do("pause", node=project)
        other = await mesh.new("y", under=project)
        assert "paused" in warnings(mesh)
        await mesh.do("claim", node=task)
        await mesh.do("dep_add", node=task, on=other)
        assert "already claimed" in warnings(mesh)
        await mesh.do("archive", node=other)
        await mesh.do("update", node=other, priority="0")
        assert "archived" in warnings(mesh)


async def test_log_lists_recent_changes_newest_first(tmp_path):
    async with single_node(tmp_path) as mesh:
        task, other = await mesh.new("x"), await mesh.new("other")
        await mesh.do("update", node=task, priority="1")
        await mesh.do("comment", node=task, text="hello")
        await mesh.do("claim", node=task)
        await mesh.do("done", node=task)
        await mesh.do("cancel", node=other)
        actions = ["completed", "claimed", "commented", "updated", "created"]
        assert [row["action"] for row in await mesh.do("log", node=task, since="1h")] == actions
        [row] = await mesh.do("log", limit=1)
        assert (row["title"], row["action"]) == ("other", "set to cancelled")


async def test_batch_creates_a_plan_and_brief_counts_the_rest(tmp_path):
    steps = [f"step {number}" for number in range(25)]
    async with single_node(tmp_path) as mesh:
        plan = [
            {"title": "API", "after": ["s"], "priority": 1, "labels": ["web"], "subtasks": steps},
            {"title": "Schema", "ref": "s"},
        ]
        created = await mesh.do("batch", plan=json.dumps(plan))
        assert await mesh.ready() == ["Schema"]
        await mesh.do("done", node=created[-1]["id"])
        brief = await mesh.do("ready", brief=True)
        assert ([item["title"] for item in brief["items"]], brief["more"]) == (steps[:20], 5)
        listed = await mesh.do("list", brief=True, stage="ready", limit=3)
        assert (len(listed["items"]), listed["more"]) == (3, 22)


@pytest.mark.parametrize(
    ("plan", "error"),
    [
        ([{"title": "a", "after": "b"}, {"title": "b", "after": "a"}], Precondition),
        ([{"title": "a", "subtasks": [{"title": "b", "after": "a"}]}], Precondition),
        (["a", {"title": "b", "after": ["missing"]}], NotFound),
        (["a", "a", {"title": "b", "after": ["a"]}], UsageError),
        (["a", {"title": "b", "priority": 9}], UsageError),
        (["a"] * 101, UsageError),
    ],
)
async def test_invalid_plan_creates_nothing(tmp_path, plan, error):
    async with single_node(tmp_path) as mesh:
        with pytest.raises(error):
            await mesh.do("batch", plan=json.dumps(plan))
        assert await mesh.do("list", kind="task") == []


def test_any_json_is_a_plan_with_parents_first_or_a_clear_error():
    random, parsed = Random(7), 0

    def value(depth):
        keys = random.sample(["title", "title", "subtasks", "after", "ref", "kind", "x"], 3)
        shapes = [lambda: random.choice([None, 1, True, "", "text", "text"])]
        if depth:
            shapes += [lambda: [value(depth - 1) for _ in range(random.randrange(3))]]
            shapes += [lambda: {"title": "t"} | {key: value(depth - 1) for key in keys[:2]}]
        return random.choice(shapes)()

    for _ in range(2_000):
        try:
            steps = parse_plan(json.dumps(value(4)))
        except UsageError:
            continue
        parsed += 1
        assert all(step.parent is None or step.parent < at for at, step in enumerate(steps))
    assert parsed > 100


@pytest.mark.parametrize("word", ["cafe", "istanbul", "登录", "移行"])
async def test_search_and_recall_ignore_accents_and_find_unspaced_words(tmp_path, word):
    async with single_node(tmp_path) as mesh:
        await mesh.do("remember", text="Café in İstanbul 修复登录页面 データベースの移行は夜")
        await mesh.do("remember", text="录取 unrelated")
        assert len(await mesh.do("search", text=word)) == 1
        assert len(await mesh.do("recall", text=word)) == 1
