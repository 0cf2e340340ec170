"""Among a goal's equally urgent subtasks, the one with the longest chain behind it starts first."""

import pytest

from mesh.worknode.backlog import chains
from tests.lifecycle.machines import Machine


class Alone(Machine):
    """It has no engine, which a search would ask about the other nodes."""

    def distances(self):
        return {}


class Plans:
    def __init__(self, machine):
        self.machine = machine
        self.ids = {}

    async def add(self, title, under=None, after="", **options):
        self.machine.memory.tick(1)
        options |= {"under": self.ids.get(under), "after": [self.ids[it] for it in after.split()]}
        self.ids[title] = (await self.machine.call("create", title=title, **options))["id"]

    async def goal(self, **options):
        """Two short tasks, and then a chain of three."""
        await self.add("goal", **options)
        for title, after in (("a", ""), ("b", ""), ("c1", ""), ("c2", "c1"), ("c3", "c2")):
            await self.add(title, "goal", after)

    async def update(self, title, **fields):
        await self.machine.call("update", node=self.ids[title], set=[*map(list, fields.items())])

    async def ready(self, **options):
        return " ".join(task["title"] for task in await self.machine.call("ready", **options))


@pytest.fixture
async def plans():
    return Plans(Alone("a"))


@pytest.mark.parametrize(("is_goal", "hours"), [(True, 3), (False, 4)])
async def test_two_jobs_finish_a_goal_in_the_time_of_its_longest_chain(plans, is_goal, hours):
    await plans.goal(breakdown=is_goal)
    rounds = 0
    while titles := (await plans.ready(under=plans.ids["goal"])).split():
        rounds += 1
        for title in titles[:2]:
            await plans.machine.call("done", "job", node=plans.ids[title])
    assert rounds == hours


async def test_other_tasks_keep_their_places(plans):
    await plans.add("goal", breakdown=True)
    await plans.add("other goal", breakdown=True)
    await plans.add("a", "goal")
    await plans.add("x")
    await plans.add("y", "other goal")
    await plans.add("b", "goal")
    await plans.add("z1")
    await plans.add("z2", after="z1")
    await plans.add("c", "goal", "b")
    assert await plans.ready() == "b a y x z1"


async def test_estimates_count_and_a_task_without_one_takes_the_usual_time(plans):
    await plans.goal(breakdown=True)
    assert await plans.ready() == "c1 a b"
    await plans.update("b", estimate="4h")
    await plans.update("a", estimate="1h")
    await plans.update("c1", estimate="1h")
    assert await plans.ready() == "b c1 a"


async def test_a_priority_comes_before_a_chain(plans):
    await plans.goal(breakdown=True)
    await plans.update("b", priority="1")
    assert await plans.ready() == "b c1 a"


async def test_a_chain_that_cannot_start_holds_up_no_other_task(plans):
    await plans.goal(breakdown=True)
    await plans.machine.call("update", node=plans.ids["c1"], add=[["skills", "gpu"]])
    assert await plans.ready(skills="python") == "a b"
    await plans.update("c1", not_before="2099-01-01")
    assert await plans.ready() == "a b"


async def test_a_cycle_from_two_machines_leaves_the_other_tasks_ready(plans):
    await plans.goal(breakdown=True)
    await plans.add("d", "goal")
    other = Machine("b")
    other.memory.tick(1_000)
    await other.hear(plans.machine.entries)
    await other.call("dep_add", node=plans.ids["d"], on=[plans.ids["b"]])
    await plans.machine.call("dep_add", node=plans.ids["b"], on=[plans.ids["d"]])
    await plans.machine.hear(other.entries)
    assert await plans.ready() == "a c1"


async def test_a_huge_goal_keeps_its_order(plans, monkeypatch):
    monkeypatch.setattr(chains, "SUBTASKS_MAX", 4)
    await plans.goal(breakdown=True)
    assert await plans.ready() == "a b c1"
