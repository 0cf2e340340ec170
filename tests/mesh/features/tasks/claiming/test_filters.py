"""Each filter that a claiming operation declares keeps the tasks that do not match from it."""

import pytest

from mesh.operations.specs import OPERATIONS
from mesh.operations.specs.tree import FILTERS
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full
#: For each filter, a value that the task of these tests matches, and one that it does not.
VALUES = {
    "under": ("/Shop", "/Elsewhere"),
    "skills": ("gpu", "cpu"),
    "kind": ("task", "subtask"),
    "status": ("pending", "failed"),
    "mine": (False, True),
    "unassigned": (False, True),
    "where": ("priority == 1", "priority == 3"),
    "priority": ("1", "3"),
    "assignee": ("ben", "carl"),
    "label": (["night"], ["day"]),
    "type": ("bug", "feature"),
    "description": ("scans", "photos"),
    "stage": ("ready", "review"),
    "due": ("2100-01-01", "2090-01-01"),
}
#: How each operation is called, and whether its response has a task.
CALLS = {
    "ready": ({"claim": True}, bool),
    "worker_claim": ({}, lambda response: response["task"]),
    "loop_take": ({"count": 1, "request": "1"}, lambda response: response["tasks"]),
    "backlog": ({}, lambda response: response["ready"]),
}
CASES = [
    (operation, argument.name)
    for operation in CALLS
    for argument in OPERATIONS[operation].arguments
    if argument.name in VALUES
]


async def with_task(anna):
    await anna.new("Elsewhere", kind="project")
    fields = {"skills": "gpu", "labels": "night", "type": "bug", "assignees": "ben"}
    fields |= {"description": "read the scans", "due": "2095-01-01"}
    shop = await anna.new("Shop", kind="project")
    return await anna.new("scan", under=shop, priority="1", set=[*map(list, fields.items())])


def test_every_filter_of_a_listing_and_every_operation_with_one_is_tried():
    names = {argument.name for argument in FILTERS}
    assert names <= VALUES.keys()
    for name, operation in OPERATIONS.items():
        declared = {argument.name for argument in operation.arguments}
        assert name in CALLS or not ("skills" in declared and declared & names)


@pytest.mark.parametrize("operation", CALLS)
async def test_filter_excludes_a_task_that_does_not_match(tmp_path, operation):
    fixed, has_task = CALLS[operation]
    names = [name for declaring, name in CASES if declaring == operation]
    async with mesh_of(tmp_path) as mesh:
        await with_task(mesh.anna)
        for name in names:
            response = await mesh.anna.do(operation, "job", **fixed, **{name: VALUES[name][1]})
            assert not has_task(response), name
        matching = {name: VALUES[name][0] for name in names}
        assert has_task(await mesh.anna.do(operation, "job", **fixed, **matching))


async def test_task_that_comes_to_match_is_claimed_and_others_do_not_hold_up_the_end(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await with_task(anna)
        await anna.do("claim", "other", node=await anna.new("without a label"))
        wanted = {"label": ["day"], "until_empty": True}
        assert await anna.do("worker_claim", "job", **wanted) == {"task": None, "empty": True}
        await anna.do("update", node=task, add=[["labels", "day"]])
        assert (await anna.do("worker_claim", "job", **wanted))["task"]["id"] == task


async def test_next_task_of_a_finished_attempt_matches_too(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        first = await with_task(anna)
        await anna.new("without a label")
        await anna.do("claim", "job", node=first)
        finished = await anna.do(
            "worker_finish", "job", node=first, attempt=1,
            calls=[["done", {"node": first}]], next=[["label", ["night"]]],
        )  # fmt: skip
        assert finished["is_performed"] and finished["next"] is None
