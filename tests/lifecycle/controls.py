"""A person's controls as steps, on the task, its project or the first subtask of its breakdown."""

from capability.ids import TRASH
from mesh.worknode.decisions import stops
from mesh.worknode.syntax.text import id_bytes

_PAUSING = {"pause": ("pause", {}), "brake": ("pause", {"now": True}), "resume": ("resume", {})}
#: Each step's operation and arguments. The end of its name says what it acts on.
STEPS = {
    **{verb + end: call for verb, call in _PAUSING.items() for end in ("", "-project", "-subtask")},
    **{verb + end: (verb, {}) for verb in ("archive", "unarchive") for end in ("", "-project")},
    "cancel-project": ("cancel", {}),
    "activate-project": ("update", {"status": "active"}),
    "comment": ("comment", {"text": "Noted"}),
    "agent-comment": ("comment", {"text": "Noted"}),
    "limit-cost": ("budget_set", {"hard": True}),
    "limit-per_task": ("budget_set", {"hard": True}),
    "limit-runs": ("budget_set", {"hard": True}),
}
_AGENT = "@claude:1"


def _item(world, machine, what):
    if what.endswith("-subtask"):
        plan = next((step for step in world.steps if step.what == "plan" and step.about), None)
        return plan.about[0] if plan in machine.knows else None
    return world.project if what.endswith("-project") or what.startswith("limit") else world.task


def _is_possible(world, machine, what):
    if (item := _item(world, machine, what)) is None:
        return False
    if what == "limit-per_task":
        # That limit belongs to a budget, which must exist on this machine.
        return any(step.what in {"limit-cost", "limit-runs"} for step in machine.knows)
    own = machine.tasks.stops(id_bytes(item))
    is_archived = machine.replica.store.parent(id_bytes(item)) == TRASH
    return {
        "resume": stops.Paused() in own or stops.Braked() in own,
        "archive": not is_archived,
        "unarchive": is_archived
        and (item == world.project or _is_possible(world, machine, "archive-project")),
        "cancel": stops.Cancelled() not in own,
    }.get(what.partition("-")[0], True)


def options(world, machine):
    return [what for what in STEPS if what in world.extras and _is_possible(world, machine, what)]


def lifting(world, machine):
    """Return the next step that the task needs before anything else, if any, as a list."""
    for what in ("unarchive-project", "unarchive", "resume-project", "resume"):
        if _is_possible(world, machine, what):
            return [what]
    if not _is_possible(world, machine, "cancel-project"):
        return ["activate-project"]
    is_awaited = machine.stage(world.task) == "waiting"
    return ["resume-subtask"] * (is_awaited and _is_possible(world, machine, "resume-subtask"))


async def take(world, machine, step):
    """Take a step. It is `about` its item, or the new value of a limit."""
    operation, arguments = STEPS[step.what]
    step.about = item = _item(world, machine, step.what)
    if operation == "budget_set":
        step.about = 1_000 + len(world.steps)
        arguments = {**arguments, step.what.removeprefix("limit-"): step.about}
    session = [_AGENT] if step.what == "agent-comment" else []
    await machine.call(operation, *session, node=item, **arguments)


def tick(*machines):
    for machine in machines:
        machine.memory.tick(1_000)
