"""Every pair of endings of a Python run, on two machines that have both claimed the task."""

from itertools import product

import pytest

from mesh.api.sdk.results import value_of
from mesh.api.sdk.values import result_arguments
from tests.lifecycle.controls import tick
from tests.lifecycle.machines import Machine

VALUES = {"number": 1, "text": "1", "spaced": " 1 "}
ENDS = {
    **{name: ("done", result_arguments(it)) for name, it in VALUES.items()},
    "final": ("fail", {"reason": "no", "final": True}),
    "fail": ("fail", {"reason": "no"}),
    "stop": ("worker_abandon", {"stopped": "the brake"}),
}


async def end(machine, task, step):
    if step == "cancel":
        await machine.call("cancel", node=task)
        return
    run = dict(zip(("end", "arguments"), ENDS[step], strict=True), attempt=1)
    [state] = await machine.call("loop_report", "agent", runs=[[task, run]])
    assert state["refusal"] is None


@pytest.mark.parametrize("winner", [0, 1])
@pytest.mark.parametrize("steps", list(product([*ENDS, "cancel"], repeat=2)), ids="-".join)
async def test_a_result_keeps_its_type_and_no_failure_undoes_it(steps, winner):
    a, b = machines = Machine("a"), Machine("b")
    task = (await a.call("create", title="x", input="1"))["id"]
    await b.hear(a.entries)
    for machine in (machines[winner], machines[1 - winner]):
        tick(a, b)
        await machine.call("claim", "agent", node=task)
    for machine, step in zip(machines, steps, strict=True):
        tick(a, b)
        await end(machine, task, step)
    while await a.hear(b.entries) | await b.hear(a.entries):
        tick(a, b)

    here, there = [(await it.call("values_results", nodes=[task]))["ended"] for it in machines]
    assert here == there
    values = [VALUES[step] for step in steps if step in VALUES]
    if "cancel" in steps:
        assert a.stage(task) in ({"done", "cancelled"} if values else {"cancelled"})
    elif values:
        assert value_of(*here) == values[0]
    else:
        assert a.stage(task) == ("failed" if "final" in steps else "ready")
