"""Stored facts: any member can write them, so none may break a reader or stand in for a verdict."""

from random import Random

import pytest

from capability.ops import NS_APPROVAL, NS_PLAIN, NS_PLAN, NS_WORK
from mesh.core.writes import Append, SetRegister
from mesh.features.landing.revert_records import merges_of
from mesh.features.reporting.finished.outcomes import outcome_of
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.operations.context import Context
from mesh.worknode.lifecycle.delivery import DELIVERED, HOLD, LANDED
from mesh.worknode.lifecycle.encoding import HISTORY, Kind, encode_fact
from mesh.worknode.lifecycle.goals import JUDGEMENT
from mesh.worknode.lifecycle.history import History
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.lifecycle.writer import HistoryWriter
from mesh.worknode.syntax.text import from_json, id_bytes
from tests.lifecycle.world import EXTRAS, STARTS, Start, World
from tests.tiers import tiered

KEYS = "document attempt round name rejects needs keys landing commit merged status reopens"
KEYS += " finished stray subtasks rejection met basis"


async def begun(start, **options):
    world = World(start, **options)
    await world.set_up()
    return world, world.machines["a"], id_bytes(world.task)


def any_value(random, depth=2):
    if depth == 2 or (depth and random.random() < 0.4):
        return {key: any_value(random, depth - 1) for key in random.sample(KEYS.split(), 10)}
    return random.choice([None, True, 1, -1, "", "completed", "cancelled", "a" * 40, [1, "x"], {}])


@pytest.mark.parametrize("seed", tiered(range(600), quick=10, full=50))
async def test_malformed_facts_break_no_reader_and_keep_no_node_writing(seed):
    random = Random(seed)
    world, _, task = await begun(random.choice(list(STARTS.values())))
    for _ in range(8):
        machine = world.machines[random.choice("ab")]
        about = random.choice([b"", *machine.history(world.task).deliveries])
        value = list(encode_fact(random.choice(list(Kind)), {}, about, any_value(random)))
        if random.random() < 0.2:
            value[random.randrange(1, 5)] = random.choice([b"x", 99, from_json([1])])
        ns = random.choice([NS_WORK, NS_WORK, NS_APPROVAL, NS_PLAN])
        await machine.submit([Append(task, ns, HISTORY, tuple(value))])
        await reconcile(machine)
    assert await world.meet()
    first, second = (
        (it.stage(world.task), outcome_of(it, task), merges_of(it.replica, task))
        for it in world.machines.values()
    )
    assert first == second


@pytest.mark.parametrize("name", [DELIVERED, HOLD, LANDED, JUDGEMENT])
async def test_a_register_of_a_task_that_was_never_claimed_breaks_no_reader(name):
    _, machine, _ = await begun(STARTS["delivered"])
    task = (await machine.call("create", title="Never claimed"))["id"]
    await machine.submit([SetRegister(id_bytes(task), NS_PLAIN, name, None)])
    await reconcile(machine)
    assert not machine.history(task).deliveries
    assert machine.stage(task) == "ready"


async def test_a_fact_needs_the_permission_and_the_result_that_it_claims():
    world, machine, task = await begun(STARTS["delivered"])
    writer = HistoryWriter(machine.replica.store, machine.node_key, task)
    delivery = writer.history.current
    for writes in (
        writer.fact(Kind.REVIEWED, delivery, NS_WORK, name="attested"),
        writer.fact(Kind.ACCEPTED, delivery),
        writer.fact(Kind.SETTLED),
        writer.fact(Kind.DECIDED, None, NS_APPROVAL, status="cancelled"),
    ):
        await machine.submit(writes)
        assert machine.stage(world.task) == "review"


async def test_an_approval_does_not_cover_another_commit_of_the_same_attempt():
    world, machine, task = await begun(STARTS["approved"])
    writer = HistoryWriter(machine.replica.store, machine.node_key, task)
    document = {**writer.history.current.document, "commit": "e" * 40}
    await machine.submit(writer.fact(Kind.DELIVERED, document=document))
    assert machine.stage(world.task) == "review"


@pytest.mark.parametrize("seed", tiered(range(300), quick=5, full=40))
async def test_without_a_race_the_registers_say_the_same_as_the_facts(seed):
    random = Random(seed)
    world, machine, _ = await begun(random.choice(list(STARTS.values())), names="a", extras=EXTRAS)
    for _ in range(12):
        await world.take("a", random.choice(world.options("a")))
        history = machine.history(world.task)
        released = History(history.record, history.state, ())
        assert standing_status(released) == standing_status(history) and not history.has_race
        if history.completion is None:
            old, new = (
                it.current and (it.current.document, it.current.missing)
                for it in (released, history)
            )
            assert old == new


async def test_a_plain_task_gets_no_fact_unless_it_is_queued_again():
    world, machine, _ = await begun(Start("fail deliver", lands=False))
    assert machine.stage(world.task) == "done" and not machine.history(world.task).stored


@pytest.mark.parametrize(
    ("steps", "stage", "flags"),
    [
        ("a:cancel b:deliver", "done", ["despite_cancellation"]),
        ("b:deliver a:cancel", "done", ["despite_cancellation"]),
        ("a:cancel b:ask b:answer", "cancelled", []),
        ("a:deliver a:reopen b:deliver", "done", ["despite_reopening"]),
        ("a:deliver a:reopen ab:meet b:deliver", "done", []),
        ("a:deliver b:ask b:answer", "done", []),
    ],
)
async def test_decisions_stand_on_a_plain_task_too(steps, stage, flags):
    world, machine, task = await begun(Start(lands=False))
    for step in steps.split():
        await world.take(*step.split(":"))
    assert await world.meet() and machine.stage(world.task) == stage
    assert [flag["code"] for flag in outcome_of(machine, task)["flags"]] == flags


async def test_a_node_does_not_contradict_a_repair_whose_cause_it_lacks():
    world, *_ = await begun(STARTS["built-goal"], names="abc")
    await world.take("a", "object")
    await world.take("b", "met")
    await world.meet("ab")
    second, third = world.machines["b"], world.machines["c"]
    await third.hear(
        {k: it for k, it in second.entries.items() if it.header.author == second.node_key}
    )
    assert third.node_key not in {entry.header.author for entry in third.entries.values()}
    assert await world.meet() and third.stage(world.task) == "ready"


async def test_a_repeated_status_leaves_an_approved_task_done():
    world, machine, _ = await begun(Start("deliver approve", gate={"human": True}, lands=False))
    await machine.call("update", node=world.task, status="completed")
    assert machine.stage(world.task) == "done" and world.delivered(machine)


async def test_a_goal_keeps_the_reason_of_a_cancellation_that_its_judge_has_missed():
    world, machine, task = await begun(STARTS["built-goal"])
    await machine.call("cancel", node=world.task, reason="Not this year")
    await world.take("b", "met")
    assert await world.meet()
    fields = Context(machine, is_running=True).view(task)["fields"]
    assert (fields["status"], fields["close_reason"]) == ("cancelled", "Not this year")


async def test_a_lander_releases_a_delivery_that_another_machine_has_returned():
    world, machine, _ = await begun(STARTS["corrections"])
    await machine.call("landing_claim", "lander", node=world.task, commit=world.delivered(machine))
    await world.take("b", "correct")
    assert await world.meet() and machine.stage(world.task) == "running"
    await machine.call("landing_release", "lander", node=world.task)
    assert machine.stage(world.task) == "ready"


async def test_a_round_that_has_missed_a_rejection_does_not_answer_it():
    world, machine, _ = await begun(STARTS["built-goal"])
    await world.take("b", "object")
    for stage in "ready", "done":
        for what in "plan", "approve", "work", "work":
            await world.take("a", what)
        await world.meet()
        await world.take("a", "met")
        assert machine.stage(world.task) == stage
