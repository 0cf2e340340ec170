"""The manual's shop, with a `once` charge, is cancelled at each point of a rehearsal."""

from functools import partial

import pytest

import mesh
from mesh.features.tasks.managing.shortcuts import cancel
from mesh.operations.context import Context
from mesh.testing import RehearsalFailed, points, rehearsal, rehearsals

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def stops_are_cancellations(monkeypatch):
    nodes = []
    attendant, stop = rehearsal.Attendant, points._stop

    def noting_attendant(node, *arguments, **options):
        nodes.append(node)
        return attendant(node, *arguments, **options)

    async def cancel_task(task, node):
        await cancel(Context(node, is_running=True), task, "the customer has left")

    def cancel_and_stop(run):
        nodes[-1].call(partial(cancel_task, run.address))
        return stop(run)

    monkeypatch.setattr(rehearsal, "Attendant", noting_attendant)
    monkeypatch.setattr(points, "_stop", cancel_and_stop)


@pytest.mark.usefixtures("stops_are_cancellations")
def test_the_refund_comes_once_and_last():
    app = mesh.App("Shop")
    events = []

    @mesh.step(once=True, name="charge {order}")
    async def charge(order: int) -> str:
        events.append("charge")
        return "receipt"

    @app.handler(timeout="10m")
    def ship(task: mesh.BlockingTask, item: str) -> None:
        events.append(item)

    @app.handler(retries=5, priority="high")
    async def sell(task: mesh.Task, order: int) -> str:
        receipt = await charge(order)
        await ship.map(task, ["hat", "hat"])
        return receipt

    @sell.on_failure
    async def undo(task: mesh.Task, order: int, failure: mesh.Failure) -> None:
        events.append(("refund", failure.cause, len(failure.unknown_calls)))

    seen = []
    reasons = set()
    for each in rehearsals(sell, input=17, virtual=True):
        events.clear()
        try:
            each.run()
        except RehearsalFailed as failure:
            reasons.add(failure.reason)
        seen.append(events.copy())
    assert reasons == {"it is cancelled"}
    refund = ("refund", "cancelled", 0)
    assert seen == [
        ["charge", "hat", "hat"],
        [refund],
        ["charge", refund],
        ["charge", ("refund", "cancelled", 1)],
        ["charge", "hat", "hat", refund],
    ]
