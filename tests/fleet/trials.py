"""Workloads and faults for a fleet. Each trial returns its figures by name."""

from __future__ import annotations

import statistics
import time
from collections import Counter
from datetime import UTC, datetime

import trio

from mesh.swarm.shares import weight
from mesh.worknode.syntax.text import id_bytes

_BATCH_S_MAX = 1_500


async def idle(fleet, seconds=30):
    """No machine has a task."""
    await fleet.new_swarm()
    before = fleet.network.counts.copy()
    began_cpu_s = time.process_time()
    unlinked = 0
    for _ in range(seconds):
        await trio.sleep(1)
        unlinked = max(unlinked, sum(not machine.m.hellos() for machine in fleet.live))
    counts = fleet.network.counts - before
    nodes = len(fleet.live)
    return {
        "most_links": max(len(machine.m.hellos()) for machine in fleet.live),
        "unlinked": unlinked,
        "connections": counts["connections"],
        "dials_per_node_minute": counts["dials"] / nodes * 60 / seconds,
        "cpu_percent_per_node": 100 * (time.process_time() - began_cpu_s) / seconds / nodes,
    }


async def trickle(fleet, tasks=10):
    """All machines are idle, and a task comes about every second."""
    swarm = await fleet.new_swarm()
    m = fleet.machines[0].m
    created_s = {}
    for number in range(tasks):
        began_s = trio.current_time()
        task = await m.create(f"Call {number}", under=swarm, input=2)
        created_s[task.id] = began_s
        await trio.sleep(fleet.random.uniform(0.5, 1.5))
    for task in created_s:
        await m.result(task)
    waits_s = [call.began_s - created_s[call.task] for call in fleet.calls]
    return {**fleet.tally(), "median_wait_s": statistics.median(waits_s)}


async def one_start_time(fleet, tasks=10):
    """All machines are idle, and some tasks become ready at the same moment."""
    swarm = await fleet.new_swarm()
    m = fleet.machines[0].m
    fields = {"not_before": datetime.fromtimestamp(time.time() + 10, UTC)}
    created = [await m.create(f"Call {n}", under=swarm, input=2, set=fields) for n in range(tasks)]
    for task in created:
        await m.result(task)
    return fleet.tally()


async def _map(fleet, swarm, inputs, *, on=0, within_s=_BATCH_S_MAX, key=None):
    """Run `map` on one machine, and return how many rows are done."""
    done = 0
    with trio.move_on_after(within_s):
        async for row in fleet.machines[on].m.map(inputs, under=swarm, key=key):
            done += row.stage == "done"
    return done


async def batch(fleet, meanwhile=None, *, rounds=2, call_s=5, on=0, **swarm_options):
    """One `map`, with *rounds* calls for each job."""
    swarm = await fleet.new_swarm(**swarm_options)
    jobs = (len(fleet.live) - len(fleet.bystanders)) * fleet.options.jobs
    began_s = trio.current_time()
    began_cpu_s = time.process_time()
    async with trio.open_nursery() as nursery:
        if meanwhile:
            nursery.start_soon(meanwhile)
        done = await _map(fleet, swarm, [call_s] * rounds * jobs, on=on)
        took_s = trio.current_time() - began_s
        cpu_ms = 1000 * (time.process_time() - began_cpu_s)
    await fleet.until(fleet.agrees)
    return {
        **fleet.tally(),
        "undone": rounds * jobs - done,
        "time_over_ideal": took_s / (rounds * call_s),
        "cpu_ms_per_task_and_node": cpu_ms / (rounds * jobs) / fleet.options.nodes,
    }


async def one_region(fleet):
    """A batch belongs to one region, and the machines serve the whole mesh."""
    figures = await batch(fleet, rounds=1, fields={"region": "us"}, is_named=False)
    return {**figures, **Counter(f"in_{call.place.region}" for call in fleet.calls)}


async def rate(fleet, starts=5, period_s=3, periods=8, meanwhile=None):
    """A long queue waits for a rate."""
    swarm = await fleet.new_swarm()
    m = fleet.machines[0].m
    await m.set_rate(swarm, f"{starts}/{period_s}s")
    allowed = starts * periods
    span_s = periods * period_s
    rows = allowed + 2 * fleet.options.nodes
    async with trio.open_nursery() as nursery:
        if meanwhile:
            nursery.start_soon(meanwhile, swarm)
        await _map(fleet, swarm, [1] * rows, within_s=span_s + period_s)
    await m.cancel(swarm)
    times_s = sorted(call.began_s for call in fleet.calls)
    by_place = Counter(call.place for call in fleet.calls)
    return {
        **fleet.tally(),
        "starts_over_rate": sum(at_s < times_s[0] + span_s for at_s in times_s) / allowed,
        "machines": len(by_place),
        "most_on_one_machine": max(by_place.values()),
    }


async def slow_rate(fleet):
    """The same, with one start in a period."""
    return await rate(fleet, starts=1, period_s=5, periods=4)


async def arbiter_death(fleet):
    """The same, but the worker that is first in rank for the rate is switched off."""

    async def fault(swarm):
        await trio.sleep(7)
        subject = id_bytes(swarm.id)
        min(fleet.live[1:], key=lambda it: weight(it.m.replica.author, subject)).switch_off()

    return await rate(fleet, periods=12, meanwhile=fault)


async def slots(fleet, agents_max=4, span_s=20):
    """A long queue waits for `agents_max`."""
    swarm = await fleet.new_swarm({"agents_max": agents_max})
    m = fleet.machines[0].m
    await _map(fleet, swarm, [fleet.random.uniform(3, 6) for _ in range(60)], within_s=span_s)
    now_s = trio.current_time()
    calls = list(fleet.calls)
    rows = m.replica.store.tree.family(id_bytes(swarm.id))
    rows = [*rows, *(it for row in rows for it in m.replica.store.tree.family(row))]
    claims = sum(len(m.replica.store.task_state(row).claims) for row in rows)
    await m.cancel(swarm)
    busy_s = sum(min(call.ended_s, now_s) - call.began_s for call in calls)
    return {
        **fleet.tally(),
        "most_at_once": max(
            sum(it.began_s <= call.began_s < it.ended_s for it in calls) for call in calls
        ),
        "use_of_slots": busy_s / agents_max / span_s,
        "claims_per_call": claims / len(calls),
    }


async def _cut_off(place, for_s):
    place.side = 1
    await trio.sleep(for_s)
    place.side = 0


async def hiccup(fleet, rounds=8):
    """The founder, which runs no task, is cut off for 20 s."""

    async def fault():
        await trio.sleep(4)
        await _cut_off(fleet.machines[0].place, 20)

    return await batch(fleet, fault, rounds=rounds, call_s=2, bystanders=[0])


async def flapping(fleet):
    """The same, but four times for 6 s."""

    async def fault():
        for _ in range(4):
            await trio.sleep(6)
            await _cut_off(fleet.machines[0].place, 6)

    return await batch(fleet, fault, rounds=12, call_s=2, bystanders=[0])


async def hiccup_of_many_maps(fleet, rows=3_000):
    """Every machine maps the same rows, and the founder is cut off for 20 s."""
    swarm = await fleet.new_swarm(bystanders=[0])

    async def read(machine, has_read):
        async for _ in machine.m.map([0.5] * rows, under=swarm, key="rows"):
            pass
        has_read.set()

    readers = {machine: trio.Event() for machine in fleet.live}
    for machine, has_read in readers.items():
        machine.start_soon(read, machine, has_read)
    await trio.sleep(10)
    await _cut_off(fleet.machines[0].place, 20)
    for has_read in readers.values():
        await has_read.wait()
    return fleet.tally()


async def hub_restart(fleet, rounds=8):
    """The founder, which runs no task, is down for 5 s. The last machine runs the `map`."""

    async def fault():
        await trio.sleep(4)
        await fleet.machines[0].stop()
        await trio.sleep(5)
        await fleet.start(0).started.wait()

    last = fleet.live[-1].number
    return await batch(fleet, fault, rounds=rounds, call_s=2, on=last, bystanders=[0])


async def hub_death(fleet):
    """The founder is switched off permanently. Use it with two hubs."""

    async def fault():
        await trio.sleep(4)
        fleet.machines[0].switch_off()

    return await batch(fleet, fault, rounds=8, call_s=2, on=1, bystanders=[0])


async def rolling_restart(fleet):
    """Each machine but the founder restarts in turn."""

    async def fault():
        for machine in fleet.live[1:]:
            await trio.sleep(1)
            await machine.stop()
            await fleet.start(machine.number).started.wait()

    return await batch(fleet, fault, rounds=4)


async def full_restart(fleet):
    """All machines stop in the middle of a batch, and start again at once."""
    swarm = await fleet.new_swarm()
    rows = [5] * 3 * len(fleet.live) * fleet.options.jobs
    await _map(fleet, swarm, rows, within_s=8, key="rows")
    numbers = [machine.number for machine in fleet.live]
    async with trio.open_nursery() as nursery:
        for machine in fleet.live:
            nursery.start_soon(machine.stop)
    for machine in [fleet.start(number) for number in numbers]:
        await machine.started.wait()
    done = await _map(fleet, swarm, rows, key="rows")
    return {**fleet.tally(), "undone": len(rows) - done}


async def half_killed(fleet):
    """Half of the machines are switched off."""

    async def fault():
        await trio.sleep(7)
        for machine in fleet.random.sample(fleet.live[1:], len(fleet.live) // 2):
            machine.switch_off()

    return await batch(fleet, fault, rounds=3)


async def stalls(fleet):
    """Every second, one machine's traffic stands still for up to 3 s."""

    async def fault():
        for _ in range(20):
            await trio.sleep(1)
            place = fleet.random.choice(fleet.live).place
            place.stalled_until_s = trio.current_time() + fleet.random.uniform(1, 3)

    return await batch(fleet, fault, rounds=4)


async def short_lived(fleet, members=200):
    """Each second, a new member replaces the oldest worker. Every fourth is switched off."""

    async def replace(number):
        old = workers.pop(0)
        workers.append(fleet.start(fleet.options.nodes + number))
        await old.started.wait()
        if number % 4:
            await old.stop()
        else:
            old.switch_off()

    async def fault():
        async with trio.open_nursery() as nursery:
            for number in range(members):
                nursery.start_soon(replace, number)
                await trio.sleep(1)

    workers = fleet.live[1:]
    return await batch(fleet, fault, rounds=members // 5)


async def share(fleet):
    """The founder is cut off for 20 s under `when_apart=share`. Use it with permanent members."""

    async def fault():
        await trio.sleep(4)
        await _cut_off(fleet.machines[0].place, 20)

    fields = {"when_apart": "share"}
    return await batch(fleet, fault, rounds=8, call_s=2, bystanders=[0], fields=fields)


TRIALS = {
    trial.__name__: trial
    for trial in (
        *(idle, trickle, one_start_time, batch, one_region, rate, slow_rate, arbiter_death, slots),
        *(hiccup, flapping, hiccup_of_many_maps, hub_restart, hub_death),
        *(rolling_restart, full_restart, half_killed, stalls, short_lived, share),
    )
}
