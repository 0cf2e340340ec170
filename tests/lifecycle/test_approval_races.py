"""
Every pair of answers to a confirmation that needs an approver, given on machines that are apart.

The asking machine hears them in either order. Then it dies, and another machine takes over.
"""

from itertools import product

import pytest

from mesh.core.errors import Denied
from mesh.features.agents.questions import answer_write, approval_write, threads_of
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.machines import WORKER, WORKER_GRANT, Machine

CALL = {"key": "call", "era": "0", "confirmation": True, "approver": True, "text": "Refund $30?"}
#: A bare yes is the comment without the record, as a node of 0.8.0 writes it.
BY_APPROVER = ("silence", "yes", "no", "bare yes")
BY_WORKER = ("silence", "yes", "no", "bare yes", "yes with a record")


def tick(*machines):
    for machine in machines:
        machine.memory.tick(1_000)


async def answer(machine, task, how):
    (thread,) = threads_of(machine.replica, id_bytes(task))
    comment = answer_write(id_bytes(task), [thread.key], "yes", author="maria")
    if how == "bare yes":
        await machine.submit([comment])
    elif how == "yes with a record":
        await machine.submit([comment, approval_write(id_bytes(task), thread)])
    elif how != "silence":
        await machine.call("answer", node=task, text=how)


async def would_pay(machine, task):
    """Return whether a run would act on a new outcome, and whether on a stored yes."""
    state = await machine.call("steps_question", "desk", node=task, dry_run=True, **CALL)
    return state["answer"] == "yes", state["is_approved"]


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("answers", list(product(BY_APPROVER, BY_WORKER)), ids="-".join)
async def test_only_the_recorded_yes_of_an_approver_pays(answers, first):
    machines = [Machine(name, [WORKER_GRANT]) for name in ("a", "b", WORKER, "c")]
    desk, approver, worker, successor = machines
    task = (await desk.call("create", title="Complaint"))["id"]
    await desk.call("claim", "desk", node=task)
    await desk.call("steps_question", "desk", node=task, **CALL)
    for machine, how in zip((approver, worker), answers, strict=True):
        await machine.hear(desk.entries)
        tick(*machines)
        if machine is worker and how.startswith("yes"):
            with pytest.raises(Denied):
                await answer(machine, task, how)
        else:
            await answer(machine, task, how)
    assert await would_pay(worker, task) == (False, False)

    said = {}
    senders = [(approver, answers[0]), (worker, answers[1])]
    for sender, how in (senders[first], senders[1 - first]):
        tick(*machines)
        await desk.hear(sender.entries)
        said[sender is approver] = how
        is_approved = said.get(True) == "yes"
        expected = (is_approved and "no" not in said.values(), is_approved)
        assert await would_pay(desk, task) == expected

    # The asking machine dies, and another takes over with what it hears from the rest.
    for sender, _ in (senders[1 - first], senders[first]):
        await successor.hear(sender.entries)
    assert await would_pay(successor, task) == expected
