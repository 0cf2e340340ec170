"""The rules of task-life.md, for machines that have met. Each yields what is broken."""

from mesh.features.landing.revert_records import reverts_of
from mesh.features.reporting.finished.outcomes import outcome_of
from mesh.worknode.lifecycle.history import History
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.stop_rules import needs_person

_REOPENINGS = ("reopen", "revert")
_RETURNS = ("reject", "conflict", "break", "feedback", "correct", "fail", "answer", "requeue")


class Outcome:
    """What one machine shows, beside the steps that were really taken."""

    def __init__(self, world):
        self.world, self.machine = world, world.machines["a"]
        self.stage, self.work = self.machine.stage(world.task), world.delivered(self.machine)
        self.is_goal = world.start.goal is not None

    def steps(self, *kinds, about=...):
        found = (step for step in self.world.steps if step.what in kinds)
        return [step for step in found if about in (..., step.about)]

    def is_followed(self, step, *kinds):
        return any(other.saw(step) for other in self.steps(*kinds))

    def is_informed(self, delivery):
        return all(map(delivery.saw, self.steps(*_REOPENINGS)))

    def flags(self, task=None):
        flags = outcome_of(self.machine, id_bytes(task or self.world.task))["flags"]
        return {flag["code"] for flag in flags}


def only_its_delivery(it):
    if it.is_goal:
        return
    deliveries = filter(it.is_informed, it.steps("deliver"))
    untouched = [step for step in deliveries if not it.is_followed(step, "deliver", *_RETURNS)]
    if untouched and not it.work and it.stage != "done":
        yield "a delivery that nobody returned is gone"
    if it.work and it.stage != "done" and it.steps(*_RETURNS[:4], about=it.work):
        yield "a returned delivery is current"
    approvals = it.steps("approve", "attest", about=it.work)
    if it.stage in {"landing", "done"} and it.world.start.gate and not approvals:
        yield "a delivery has another's approval"
    for hold in it.steps("hold", about=it.work) if it.stage == "landing" else ():
        if not any(approval.saw(hold) for approval in approvals):
            yield "a hold was lifted unseen"


def decisions_stand(it):
    is_done = it.stage == "done"
    flags = it.flags() if is_done else set()
    yield from needs_person(it)
    cancellations = it.steps("cancel")
    standing = [s for s in cancellations if not it.is_followed(s, "requeue", *_REOPENINGS)]
    if bool(standing) != (it.stage == "cancelled" or "despite_cancellation" in flags):
        yield "a cancellation is lost" if standing else "a lifted cancellation stands"
    if it.is_goal:
        yield from _on_goal(it, standing)
    elif is_done:
        answers = it.steps("deliver", "approve", about=it.work)
        for code, kinds in ("despite_rejection", ["reject"]), ("despite_reopening", _REOPENINGS):
            missed = [step for step in it.steps(*kinds) if not any(a.saw(step) for a in answers)]
            missed += _missed_liftings(it, answers) if code == "despite_reopening" else []
            if bool(missed) != (code in flags):
                yield f"{code} is {'missing' if missed else 'unfounded'}"
        if it.steps(*_REOPENINGS, about=it.work):
            yield "it is done by the work that was reopened"
        if it.steps("correct", about=it.work) and "instructions_changed" not in flags:
            yield "a correction is lost"
    reverts = reverts_of(it.machine.replica, id_bytes(it.world.task)).values()
    for landing in it.steps("land", "merge"):
        is_reverted = any(original["merged"] == landing.about for _, original in reverts)
        if it.is_followed(landing, "revert") and not is_reverted:
            yield "a revert leaves a landing"


def _missed_liftings(it, answers):
    """Return the cancellations that were lifted, if the work knew of no step that lifted them."""
    missed = []
    for cancellation in it.steps("cancel"):
        liftings = [s for s in it.steps("requeue", *_REOPENINGS) if s.saw(cancellation)]
        if liftings and not any(answer.saw(step) for answer in answers for step in liftings):
            missed.append(cancellation)
    return missed


def _on_goal(it, cancellations):
    if it.stage == "done":
        for step in it.steps("object", "reopen", "reject"):
            # Without a judge, a node may complete the goal once it has all the facts.
            is_answered = it.is_followed(step, "met", "approve", "work")
            is_rivals = not it.world.start.goal and len(it.steps("plan")) > 1
            if not (is_answered or is_rivals or it.flags() - {"built_twice"}):
                yield f"it is met in spite of `{step.what}`"
    for work in it.steps("work"):
        same = it.steps("work", about=work.about)
        is_missed = cancellations and not any(c.saw(step) for c in cancellations for step in same)
        is_rejected = any(work.about in step.about for step in it.steps("reject"))
        is_shown = it.machine.tasks.links.parent(id_bytes(work.about)) == id_bytes(it.world.task)
        if (is_missed or is_rejected) and not (is_shown and it.flags(work.about)):
            yield "unwanted work below it is not flagged"


def landed_is_done(it):
    landed = {step.about for step in it.steps("land", "merge")}
    if any(it.is_informed(step) for step in it.steps("deliver") if step.about in landed):
        if it.stage != "done":
            yield f"it has landed, and reads {it.stage}"
        elif it.work not in landed:
            yield "it shows other work than has landed"
    history = it.machine.history(it.world.task)
    if not it.is_goal and history.result_of(history.current) != it.work:
        yield "it has another delivery's result"
    if it.world.dependant:
        change = it.world.dependants_change(it.machine)
        if (it.stage == "done") == bool(change["after"] or change["stale"]):
            yield "a stacked delivery does not follow its prerequisite"


def one_breakdown(it):
    plans = [step for step in it.steps("plan") if step.about]
    offered = [plan for plan in plans if "ready" in map(it.machine.stage, plan.about)]
    if len(offered) > 1:
        yield "two breakdowns are offered"
    if offered and it.stage == "done":
        yield "a breakdown of a finished goal is offered"
    is_built = any({*map(it.machine.stage, plan.about)} == {"done"} for plan in plans)
    if plans and it.stage == "done" and not is_built and not it.steps("reject"):
        yield "it is done, although no breakdown was built"
    begun = [plan for plan in plans if "done" in map(it.machine.stage, plan.about)]
    firsts = [plan for plan in begun if not any(map(plan.saw, plans))]
    is_flagged = bool(plans) and "built_twice" in it.flags()
    if len(firsts) > 1 and not is_flagged and not it.steps("reject"):
        yield "it was built twice, and is not flagged"
    if is_flagged and len(begun) < 2:
        yield "built_twice is unfounded"
    if any("cancelled" in map(it.machine.stage, plan.about) for plan in offered):
        yield "the breakdown that runs lacks a subtask"


def next_step(it):
    if it.stage not in {"done", "cancelled"} and it.world.own_options(it.machine) == ["cancel"]:
        yield f"it is stuck in {it.stage}"


def agreement(it):
    """Not one of the six: all machines, and what released nodes read, show the same."""
    task, history = it.world.task, it.machine.history(it.world.task)
    if len({(m.stage(task), it.world.delivered(m)) for m in it.world.machines.values()}) > 1:
        yield "the machines differ"
    released = History(history.record, history.state, ())
    if standing_status(released) != standing_status(history):
        yield "released nodes read another status"
    documents = [each.current and each.current.document for each in (released, history)]
    if it.stage != "done" and documents[0] != documents[1]:
        yield "released nodes read another delivery"


RULES = (only_its_delivery, decisions_stand, landed_is_done, one_breakdown, next_step, agreement)


def broken_rules(world, rules=RULES):
    outcome = Outcome(world)
    return [f"{rule.__name__}: {text}" for rule in rules for text in rule(outcome)]
