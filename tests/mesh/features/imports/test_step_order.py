"""A plan keeps its order when steps are cancelled or archived."""

import base64
from random import Random

import pytest

from mesh.features.imports.items import pack
from mesh.features.imports.lists import read_list
from mesh.worknode.backlog.backlog import Backlog
from tests.mesh.features.files.helpers import evict
from tests.mesh.features.imports.importing import exported, offline_member

PLAN = b"# one\n- [ ] a\n- [ ] b\n# two\n- [ ] c\n- [ ] d\n# three\n- [ ] e\n- [ ] f"


async def plan_of(member):
    """Import the plan, and return the ids by title."""
    content = base64.b64encode(pack(read_list(PLAN, "plan.md", in_order=True).items)).decode()
    root = (await member.do("import_items", content=content, name="plan"))["root"]
    await member.do("update", node=root, set=[["in_order", True]])
    return {"plan": root} | {item["title"]: item["id"] for item in await exported(member)}


async def ready(member):
    """Return the titles, which must be the same after a restart."""
    titles = sorted(task["title"] for task in await member.do("ready"))
    node = member.node
    now_ms = node.now().wall_ms
    assert set(Backlog(node.replica.store).search.ready(now_ms)) == set(
        node.tasks.search.ready(now_ms)
    )
    return titles


@pytest.mark.parametrize("seed", range(3))
async def test_only_the_first_step_that_is_left_is_ready(tmp_path, seed):
    random, undo = Random(seed), {}
    async with offline_member(tmp_path) as member:
        ids = await plan_of(member)
        for _ in range(25):
            step = random.choice("abcdef")
            if step in undo:
                operation = undo.pop(step)
            else:
                operation, undo[step] = random.choice(
                    [("cancel", "reopen"), ("archive", "unarchive")]
                )
            await member.do(operation, node=ids[step])
            assert await ready(member) == [it for it in "abcdef" if it not in undo][:1]


async def test_an_archived_phase_and_an_evicted_step_pass_their_order_on(tmp_path):
    async with offline_member(tmp_path) as member:
        ids = await plan_of(member)
        await member.do("cancel", node=ids["b"])
        await evict(member, {"id": ids["b"]})
        assert await ready(member) == ["a"]
        await member.do("archive", node=ids["two"])
        assert await ready(member) == ["a"]
        await member.do("done", node=ids["a"])
        assert await ready(member) == ["e"]


@pytest.mark.parametrize("way", ["remove the dependency", "end the plan"])
async def test_a_person_can_free_the_next_step(tmp_path, way):
    async with offline_member(tmp_path) as member:
        ids = await plan_of(member)
        await member.do("cancel", node=ids["b"])
        assert await ready(member) == ["a"]
        if way == "end the plan":
            await member.do("update", node=ids["plan"], set=[["in_order", False]])
        else:
            await member.do("dep_remove", node=ids["c"], on=ids["a"])
        assert await ready(member) == ["a", "c"]
