"""
`python -m tests.bench.gossip_bytes [NODES...]`: the traffic per task and node, in the simulator.

Every size gets the same steady flow on a LAN. One node creates the tasks, and the nodes take turns
to claim and finish them, so that no claim is lost. Heartbeats depend on time and not
on tasks, so they are shown apart. Expected: O(1) in the nodes. 300 nodes take minutes.
"""

import gc
import sys
from random import Random

from capability.ids import CLASS_SHARED, worknode_id
from mesh.core.limits import BEAT_MS
from mesh.core.writes import ClaimTask, Create, FinishTask
from simulations.agents import LEASE_MS
from simulations.meters import Meters
from simulations.overlay import sparse
from simulations.sharing import COLLECT_AFTER, check_outcome
from simulations.strike import SECOND_US
from simulations.world import ALL_PAIRS_MAX, World

TASKS = 100
TASKS_PER_S = 30
#: When a task is claimed and finished, counted from its creation.
CLAIM_S, FINISH_S = 2, 5
#: Time for the last announcements and comparisons.
LINGER_S = 2
#: Two rounds of heartbeats, which form their trees.
SETTLE_S = 18
#: Links per node in a large mesh, about as many as nodes select. The graph is drawn in advance,
#: because simulating the selection costs more than the tasks.
LINKS = 6
UPKEEP = ("Beat", "Relay", "Peers", "Hello", "Clock")


def settled(nodes):
    world = World(0, beat_ms=BEAT_MS)
    edges = sparse(nodes, Random(0), degree=LINKS) if nodes > ALL_PAIRS_MAX else None
    world.spawn(nodes, edges=edges)
    world.run(until_s=world.now_s + SETTLE_S)
    return world


def run_tasks(world, tasks):
    """Run the flow to its end, and return the counts of its messages."""
    meters, creator = Meters(world, every_us=SECOND_US), world.hosts[0]
    world.watch.add(meters)
    root = creator.running.replica.store.root
    for number in range(tasks):
        key, at_us = str(number).encode(), number * SECOND_US // TASKS_PER_S
        task, host = worknode_id(root, CLASS_SHARED, key), world.hosts[number % len(world.hosts)]
        world.after(at_us, world.submit, creator, Create(root, "task", shared_key=key))
        for after_s, write in (
            (CLAIM_S, ClaimTask(task, LEASE_MS, None)),
            (FINISH_S, FinishTask(task, ok=True)),
        ):
            jitter_us = world.random.randrange(SECOND_US // TASKS_PER_S)
            world.after(at_us + after_s * SECOND_US + jitter_us, world.submit, host, write)
    world.run(until_s=world.now_s + tasks / TASKS_PER_S + FINISH_S + LINGER_S)
    check_outcome(world, tasks)
    return meters


def measure(world, tasks=TASKS):
    """Print the traffic per task and node, and return its bytes."""
    meters, nodes = run_tasks(world, tasks), len(world.hosts)
    sizes = {kind: size / tasks / nodes for kind, size in meters.octets.most_common()}
    upkeep = sum(sizes.pop(kind, 0) for kind in UPKEEP)
    messages = sum(meters.kinds[kind] for kind in sizes) / tasks / nodes
    print(
        f"{nodes} nodes: {sum(sizes.values()):.0f} bytes in {messages:.1f} messages,",
        f"{meters.carried / meters.received:.2f} copies of an entry, {upkeep:.0f} bytes of upkeep;",
        ", ".join(f"{kind} {size:.0f}" for kind, size in sizes.items()),
        flush=True,
    )
    return sum(sizes.values())


if __name__ == "__main__":
    gc.set_threshold(*COLLECT_AFTER)
    found = [measure(settled(int(nodes))) for nodes in sys.argv[1:] or (5, 300)]
    print(f"last ÷ first: {found[-1] / found[0]:.2f}")
