"""What people do during a swarm's night, and the faults that only such a night has."""

from __future__ import annotations

from contextlib import suppress

import trio

from mesh.api.socket.client import NodeError
from mesh.core.errors import MeshError, NotFound
from tests.nights import faults
from tests.nights.swarm.ledger import Stop

#: How long a person takes to notice that work waits for them. A wait must log its cause sooner.
NOTICE_S = 50
_REFUSALS = (MeshError, NodeError)


class People:
    def __init__(self, night):
        self.night, self.ledger = night, night.ledger

    async def attend(self):
        """Answer questions, and cancel the tasks whose prerequisite has ended without a result."""
        night = self.night
        while True:
            await night.pause(5, 2 * NOTICE_S)
            machine = night.random.choice(night.machines)
            for question in await machine.host.do("questions"):
                with suppress(*_REFUSALS):
                    task = question["task"]["id"]
                    self.ledger.answered_s[night.name_of(task)] = night.clock.now()
                    await self.answer(machine, question)
                    night.log("person", f"answers {night.name_of(task)} on {machine.name}")
            for it in night.inputs.values():
                if night.judge.lacks_prerequisite(it, machine):
                    await self.cancel(machine, it.name)

    async def answer(self, machine, question):
        await machine.host.do("answer", node=question["task"]["id"], text="Yes")

    async def raise_budget(self, batch):
        night, ledger = self.night, self.ledger
        with trio.move_on_after(batch.at_s + 200):
            while ledger.charged(batch.name) < batch.limit:  # noqa: ASYNC110
                await trio.sleep(1)
        await night.while_there_is_work(NOTICE_S)
        host = night.machines[0].host
        while host.calls is None:  # noqa: ASYNC110
            await trio.sleep(1)
        ledger.raised_s[batch.name] = night.clock.now()
        night.log("person", f"raises the budget of {batch.name}, at ${ledger.charged(batch.name)}")
        await host.do("budget_set", node=night.swarms[batch.name], cost=10**6)

    async def cancel(self, machine, name):
        return await self.stop(
            "cancellation", {name}, machine, "cancel", node=self.ledger.ids[name]
        )

    async def stop(self, kind, names, machine, operation, **arguments):
        """Perform an operation that stops the runs of these inputs; None if it is refused."""
        night = self.night
        stop = Stop(night.clock.now(), kind=kind, names=frozenset(names), machine=machine)
        self.ledger.stops.append(stop)
        try:
            await machine.host.do(operation, **arguments)
        except _REFUSALS:
            self.ledger.stops.remove(stop)
            return None
        stop.given_s = night.clock.now()
        night.log("person", f"{kind} of {night.name_of(arguments['node'])} on {machine.name}")
        return stop

    async def lift(self, stop, operation, node):
        while stop.machine.host.calls is None:  # noqa: ASYNC110
            await trio.sleep(1)
        stop.ended_s = self.night.clock.now()
        # Two stops of one swarm are lifted together.
        for other in self.ledger.stops:
            if (other.kind, other.names) == (stop.kind, stop.names):
                other.ended_s = min(other.ended_s, stop.ended_s)
        self.night.log("person", f"lifts the {stop.kind} of {self.night.name_of(node)}")
        with suppress(*_REFUSALS):
            await stop.machine.host.do(operation, node=node)


def _busy_batch(night):
    """Return a batch that is running if there is one, with the names of its inputs."""
    running = {call.input.batch for it in night.ledger.programs for call in it.running}
    batch = night.random.choice([it for it in night.batches if it.name in running] or night.batches)
    return night.swarms[batch.name], {it.name for it in batch.inputs}


async def brake(night, machine, duration_s):
    swarm, names = _busy_batch(night)
    if stop := await night.people.stop("brake", names, machine, "pause", node=swarm, now=True):
        await night.while_there_is_work(duration_s)
        await night.people.lift(stop, "resume", swarm)


def _some_running(night):
    running = sorted({call.input.name for it in night.ledger.programs for call in it.running})
    return night.random.sample(running, min(3, len(running)))


async def cancellation(night, machine, _):
    for name in _some_running(night):
        await night.people.cancel(machine, name)


async def reopening(night, machine, _):
    """Cancel tasks, and take that back while their handlers may still be running."""
    for name in _some_running(night):
        if stop := await night.people.cancel(machine, name):
            await night.pause(0, 3)
            night.ledger.reopened[name] += 1
            await night.people.lift(stop, "reopen", night.ledger.ids[name])


async def cancelled_swarm(night, machine, duration_s):
    swarm, names = _busy_batch(night)
    for brake in (it for it in night.ledger.stops if (it.kind, it.names) == ("brake", names)):
        brake.may_be_replaced = True
    stop = await night.people.stop("cancellation", names, machine, "cancel", node=swarm)
    if stop and night.random.random() < 0.5:
        await night.while_there_is_work(duration_s)
        await night.people.lift(stop, "reopen", swarm)


async def pruning(night, _, duration_s):
    # Only finished work goes, so let some finish.
    await night.while_there_is_work(duration_s)
    try:
        pruned = await night.machines[0].host.do("prune", older_than="5s", yes=True)
    except (NodeError, NotFound) as refusal:
        night.log("person", f"cannot prune: {refusal}")
    else:
        night.log("person", f"prunes {pruned['items']} items")


async def cut_off(night, machine, duration_s):
    night.network.cut_off[machine.name] += 1
    await night.while_there_is_work(duration_s)
    night.network.cut_off[machine.name] -= 1


async def lost_machine(night, machine, duration_s):
    """Cut the power for so long that the machine's claims expire, even for a single survivor."""
    await faults.power_cut(night, machine, duration_s + (120 if len(night.machines) > 2 else 420))


async def wrong_key(night, machine, duration_s):
    worker = night.random.choice(
        [it for it in night.workers if night.machines[it.machine] is machine]
    )
    night.log("FAULT", f"the key of {worker.name} is wrong")
    with night.provider.wrong_key(worker):
        await night.while_there_is_work(100 + duration_s)


async def outage(night, _, duration_s):
    with night.provider.outage():
        await night.while_there_is_work(duration_s)


async def rate_limit(night, _, duration_s):
    with night.provider.rate_limit(night.random.choice((0.1, 0.3, 1))):
        await night.while_there_is_work(60 + duration_s)


async def hung_provider(night, machine, duration_s):
    machine.ills["hung_provider"] += 1
    await night.while_there_is_work(duration_s)
    machine.ills["hung_provider"] -= 1


FAULTS = {
    fault.__name__: fault
    for fault in (
        *(faults.kill, faults.terminate, faults.power_cut, faults.node_restart, lost_machine),
        *(faults.partition, cut_off, wrong_key, outage, rate_limit, hung_provider),
        *(brake, cancellation, reopening, cancelled_swarm, pruning),
    )
}
