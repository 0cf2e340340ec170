"""The tasks that coding agents create are limited in generations and in number."""

import pytest

from mesh.core.errors import Denied
from mesh.features.monitoring.open_questions import open_questions
from mesh.features.policy import runaways
from mesh.features.runs.run_stops import Jobs
from mesh.features.runs.running_tasks import RunningTasks
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.operations.attempt_scope import attempt_token
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.worknode.items import descent
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.machines import Machine
from tests.mesh.features.members import mesh_of
from tests.mesh.features.tasks.goals.planning import plan

JOB = "@worker-1:1:1"
CLAUDE = "@claude-code=1f0c9a2e"


async def by_create(machine, session, task):
    return (await machine.call("create", session, title="More", under=task))["id"]


async def beside_with_a_key(machine, session, task):
    return (await machine.call("create", session, title="More", key=task))["id"]


async def by_batch(machine, session, task):
    return (await machine.call("batch", session, plan='["More"]', under=task))[0]["id"]


async def from_the_sandbox(machine, session, task):
    token = attempt_token(machine.replica, {"session": session, "process": "", "node": task})
    context = Context(machine, is_running=True, token=token)
    return (await perform(context, OPERATIONS["create"], {"title": "More"}))["id"]


async def generations(machine, task, split=by_create, session=JOB, most=25):
    """Let an agent split each new task. Return those tasks, up to the first that is not ready."""
    made = []
    while len(made) < most and machine.stage(task) == "ready":
        machine.memory.tick(1)
        await machine.call("claim", session, node=task)
        made.append(await split(machine, session, task))
        await machine.call("release", session, node=task)
        task = made[-1]
    return made


async def new_head(machine):
    return (await machine.call("create", title="Head"))["id"]


@pytest.mark.parametrize(
    ("split", "session"),
    [(by_create, CLAUDE), (beside_with_a_key, JOB), (by_batch, JOB), (from_the_sandbox, JOB)],
)
async def test_the_eleventh_generation_asks_and_only_a_person_allows_ten_more(split, session):
    machine = Machine("a")
    head = await new_head(machine)
    made = await generations(machine, head, split, session)
    assert len(made) == 11
    assert machine.stage(made[-1]) == "needs_answer"

    with pytest.raises(Denied):
        await machine.call("resume", JOB, node=made[-1])
    await machine.call("resume", node=made[-1])
    assert len(await generations(machine, made[-1], split, session)) == 10


async def test_the_count_goes_on_across_machines():
    first, second = Machine("a"), Machine("b")
    made = await generations(first, await new_head(first), most=6)
    second.memory.tick(1_000)
    await second.hear(first.entries)
    assert len(await generations(second, made[-1])) == 5


@pytest.mark.parametrize("session", ["@ana", "@crawler-1:1:1", JOB])
async def test_people_programs_and_task_commands_are_not_limited(session):
    machine = Machine("a")
    machine.services.get(Jobs).note(JOB, TaskFilter(runs_agent=False))
    assert len(await generations(machine, await new_head(machine), session=session, most=12)) == 12


async def test_an_agent_that_has_finished_its_task_is_still_counted():
    machine = Machine("a")
    task = await new_head(machine)
    running = machine.services.get(RunningTasks)
    for _ in range(11):
        run = id_bytes(task), 1
        running.note(Context(machine, is_running=True, session=JOB), run)
        await machine.call("done", JOB, node=task)
        task = (await machine.call("create", JOB, title="Next"))["id"]
        running.finish(run)
    assert machine.stage(task) == "needs_answer"


async def test_a_goal_does_not_hide_the_generations():
    machine = Machine("a")
    await machine.call("breakdown_approval", setting="off")

    async def by_goal(machine, session, _):
        goal = (await machine.call("create", session, title="Goal", breakdown=True))["id"]
        await machine.call("claim", CLAUDE, node=goal)
        await machine.call("done", CLAUDE, node=goal, subtasks=plan("part"))
        return machine.history(goal).latest.document["subtasks"][0]

    start = await generations(machine, await new_head(machine), most=1)
    made = await generations(machine, start[0], by_goal)
    assert len(made) == 5
    assert machine.stage(made[-1]) == "needs_answer"
    await machine.call("resume", node=made[-1])
    assert machine.stage(made[-1]) == "ready"


async def test_descendants_are_counted_across_machines_and_raise_one_alert(monkeypatch):
    monkeypatch.setattr(runaways, "AGENTS_TASKS", runaways.Sort(most=5, per_record=1))
    first, second = Machine("a"), Machine("b")
    head = await new_head(first)

    async def split(machine, task):
        machine.memory.tick(1_000)
        await machine.call("claim", JOB, node=task)
        made = await machine.call("batch", JOB, plan='["x", "y", "z"]', under=task)
        await machine.call("release", JOB, node=task)
        return [it["id"] for it in made]

    children = await split(first, head)
    await second.hear(first.entries)
    held = [*await split(second, children[0]), *await split(second, children[1])]
    assert {second.stage(it) for it in held} == {"needs_answer"}
    assert len({problem.subject for problem in await open_questions(second, "")}) == 1

    await second.call("resume", node=head)
    assert {second.stage(it) for it in held} == {"ready"}
    assert {second.stage(it) for it in await split(second, held[0])} == {"ready"}
    assert {second.stage(it) for it in await split(second, held[1])} == {"needs_answer"}


async def test_a_task_whose_head_is_pruned_begins_a_new_count():
    machine = Machine("a")
    head = await new_head(machine)

    async def beside(machine, session, _):
        return (await machine.call("create", session, title="More"))["id"]

    made = await generations(machine, head, beside, most=3)
    for task in (head, *made[:-1]):
        await machine.call("done", node=task)
    machine.prune()
    assert machine.stage(head) is None
    assert len(await generations(machine, made[-1], beside)) == 11


@pytest.mark.full
@pytest.mark.parametrize("role", ["worker", "runner"])
async def test_a_member_with_few_rights_is_limited_too(tmp_path, role):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("Shop", kind="project")
        task = head = await mesh.anna.new("Head", under=project)
        ben = await mesh.join("ben", role=role, under=project)
        for _ in range(11):
            await ben.do("claim", JOB, node=task)
            made = await ben.new("More", session=JOB, under=task)
            await ben.do("release", JOB, node=task)
            task = made
        await mesh.agree(mesh.anna, ben)
        assert (await mesh.anna.do("show", node=task))["stage"] == "needs_answer"

        await mesh.anna.do("resume", node=head)
        await mesh.agree(mesh.anna, ben)
        await ben.do("claim", JOB, node=task)


@pytest.mark.slow
@pytest.mark.timeout(3_600)
async def test_agents_that_each_create_five_tasks_stop_after_a_thousand(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        head = await anna.new("Head")
        runs = 0
        while task := await anna.do("ready", JOB, claim=True):
            runs += 1
            await anna.do("batch", JOB, plan='["a", "b", "c", "d", "e"]', under=task["id"])
            await anna.do("done", JOB, node=task["id"])
        assert runs == 1 + 1_000
        assert len(await anna.do("list", kind="alert")) == 1
        await anna.do("resume", node=head)
        assert not await anna.do("questions")


@pytest.mark.slow
@pytest.mark.timeout(3_600)
async def test_a_map_of_100000_inputs_meets_no_limit(tmp_path):
    """It makes the requests of `task.map`. Running the children would take ten times as long."""
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        head = await anna.new("Head")
        await anna.do("claim", "handler", node=head)
        for start in range(0, 100_000, 100):
            tasks = [["Child", {"key": f"step:{0:016}:{n}"}] for n in range(start, start + 100)]
            made = await anna.do(
                "values_create", "handler", tasks=tasks, made_by=head, era="0", answer="short"
            )
            assert [it["status"] for it in made["created"]] == ["pending"] * 100
        assert not await anna.do("questions")
        assert descent.descendants(anna.node.replica.store, id_bytes(head)) == 100_000
