"""What a person finds and closes in the morning: a goal that was built twice, and a failed task."""

import pytest

from mesh.core.errors import Denied
from mesh.features.reporting.finished.incidents import unhandled
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.schedules import play
from tests.lifecycle.world import Start, World


@pytest.mark.parametrize(
    ("start", "schedule", "codes"),
    [
        ("unattended-goal", "a:plan b:plan a:work a:work b:work b:work", ["built_twice"]),
        ("unattended-goal", "a:plan b:plan a:work a:work b:work", ["built_twice"]),
        ("unattended-goal", "a:plan b:plan a:work a:work", []),
        ("proposed-goal", "a:approve b:approve a:work a:work b:work", []),
        ("built-goal", "a:plan a:approve a:work a:work a:met", []),
    ],
)
async def test_a_goal_needs_a_person_if_rival_breakdowns_both_did_work(start, schedule, codes):
    world, _, broken = await play(start, schedule)
    assert not broken
    for machine in world.machines.values():
        assert machine.stage(world.task) == "done"
        assert [flag["code"] for flag in unhandled(machine, id_bytes(world.task))] == codes
        await machine.call("comment", node=world.task, text="Keep both")
        assert not unhandled(machine, id_bytes(world.task))


@pytest.mark.parametrize("gate", [None, {"review": "Read it"}])
@pytest.mark.parametrize("how", ["fail", "deliver reject", "final"])
async def test_an_override_completes_a_failed_task(how, gate):
    world = World(Start(gate=gate))
    await world.set_up()
    machine, task = world.machines["a"], world.task
    if how == "final":
        await machine.call("claim", "agent", node=task)
        await machine.call("fail", "agent", node=task, final=True)
    else:
        await machine.call("update", node=task, set=[["max_retries", "0"]])
        for step in how.split():
            await world.take("a", step)
    with pytest.raises(Denied):
        await machine.call("done", "@worker-1:9:1", node=task, override="It is fine")
    assert machine.stage(task) == "failed"
    await machine.call("done", node=task, override="Merged by hand")
    assert await world.meet()
    for machine in world.machines.values():
        assert machine.stage(task) == "done" and machine.history(task).is_waived
        assert not unhandled(machine, id_bytes(task))
