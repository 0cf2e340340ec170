"""Schedules: all short ones on two machines, and long random ones on three."""

from random import Random

from capability.ids import TRASH
from mesh.core.errors import MeshError
from mesh.worknode.resumption.pruned import is_spent, needs_review
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle import controls
from tests.lifecycle.rules import broken_rules
from tests.lifecycle.stop_rules import STOP_RULES
from tests.lifecycle.world import EXTRAS, STARTS, World

_SHOWN_IF_LATE = {"deliver", "land", "merge", "reopen", "revert", "requeue", "comment"}


async def _verdict(world):
    """Let the machines meet, and return what is broken. An open task takes its next step."""
    if not await world.meet():
        return ["agreement: the machines never fall silent"]
    broken = broken_rules(world, STOP_RULES) or await _lift_stops(world) or broken_rules(world)
    if not broken and world.machines["a"].stage(world.task) not in {"done", "cancelled"}:
        broken = await _take(world, "a", world.options("a")[0])
    return broken


async def verdict_after_pruning(world):
    """Let `a` prune before the others meet it. A task that stays must keep all the rules."""
    keeper, *others = machines = list(world.machines.values())
    task, stage = id_bytes(world.task), keeper.stage(world.task)
    is_archived = keeper.replica.store.tree.is_ancestor(TRASH, task)
    late = {step.what for step in world.steps if step not in keeper.knows}
    keeper.prune()
    for machine in others:
        await machine.follow(keeper)
    if not is_spent(keeper.replica.store, task):
        return await _verdict(world)
    if stage not in {"done", "cancelled"} and not is_archived:
        return [f"pruning: a task went in the stage {stage}"]
    if not await world.meet() or len({it.replica.state_hash() for it in machines}) > 1:
        return ["agreement: the machines differ after a pruning"]
    if any(machine.stage(world.task) for machine in machines):
        return ["pruning: a pruned task is a task again"]
    store = keeper.replica.store
    is_shown = needs_review(store, task) or store.tree.is_ancestor(TRASH, task)
    if late & _SHOWN_IF_LATE and not is_shown:
        return ["pruning: late work is shown to no person"]
    return []


async def _lift_stops(world):
    """Let a person who has seen everything lift what would hide the task's own stage."""
    taken = []
    while steps := controls.lifting(world, world.machines["a"]):
        if steps[0] in taken:
            return [f"next_step: `{steps[0]}` lifts nothing"]
        if refused := await _take(world, "a", steps[0]):
            return refused
        taken.append(steps[0])
    if taken and not await world.meet():
        return ["agreement: the machines never fall silent"]
    return broken_rules(world, STOP_RULES) if taken else []


async def _take(world, name, what):
    try:
        await world.take(name, what)
    except MeshError as error:
        return [f"next_step: `{what}` is refused: {error.message}"]
    return []


async def play(start, schedule, names="ab", slow="", *, verdict=_verdict):
    """Play steps such as `a:land b:cancel`. Return the world, next steps, and what is broken."""
    world = World(STARTS[start], names, slow=slow)
    await world.set_up()
    for step in schedule.split():
        if refused := await _take(world, *step.split(":")):
            return world, [], refused
    following = [f"{name}:{what}" for name in names for what in world.options(name)]
    return world, following, await verdict(world)


async def every_schedule(start, depth, *, verdict=_verdict):
    """Return what each schedule of up to *depth* steps breaks. Broken ones are not extended."""
    found, todo = {}, [()]
    for steps in todo:
        _, following, found[" ".join(steps)] = await play(start, " ".join(steps), verdict=verdict)
        if len(steps) < depth and not found[" ".join(steps)]:
            if not steps and not STARTS[start].before.endswith(("begin", "push")):
                # The machines are alike, unless one has begun something.
                following = [step for step in following if step[0] == "a"]
            # Every schedule ends with a meeting anyway.
            may_meet = 0 < len(steps) < depth - 1 and steps[-1] != "ab:meet"
            todo += [(*steps, step) for step in following + ["ab:meet"] * may_meet]
    return found


async def random_schedule(seed):
    """Return five to ten random steps with meetings between them, and what they break."""
    random = Random(seed)
    start, names = random.choice(sorted(STARTS)), random.choice(["ab", "abc"])
    slow = random.choice(["", *names])
    extras = random.sample(sorted(EXTRAS), 3)
    extras += random.sample(sorted(controls.STEPS), random.choice([0, 2, 4]))
    world = World(STARTS[start], names, slow=slow, extras=extras)
    await world.set_up()
    steps, broken = [], []
    for _ in range(random.randint(5, 10)):
        if random.random() < 0.2:
            steps.append(f"{''.join(random.sample(names, 2))}:meet")
            await world.take(*steps[-1].split(":"))
        options = world.options(name := random.choice(names))
        steps.append(f"{name}:{options[0] if random.random() < 0.4 else random.choice(options)}")
        if broken := await _take(world, *steps[-1].split(":")):
            break
    return (start, " ".join(steps), names, slow), broken or await _verdict(world)
