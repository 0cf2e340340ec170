"""
One task on several machines, and the steps that agents, landers and people can take on it.

The world records each step with the steps that its machine knew of, so that the rules need not
trust the product's own account. Git and the forge are dictionaries, which every machine reaches.
"""

import json
from contextlib import contextmanager
from itertools import count

from attrs import define, frozen

from mesh.core.errors import Conflict
from mesh.features.landing.delivered import delivered_change
from mesh.features.landing.pull_requests import is_proposed
from mesh.features.landing.records import landing_key, target_of
from mesh.features.tasks.claiming.claims import prepare_claim
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.features.tasks.goals import judgement
from mesh.operations.context import Context
from mesh.worknode.lifecycle.gates import check_id, checked_task
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.lifecycle import controls
from tests.lifecycle.machines import Machine

STEP_MS = 1_000
#: How far a slow clock is behind: more than a schedule lasts, and less than the allowed skew.
SLOW_MS = 40_000
MEETING_ROUNDS_MAX = 6
BASE = "f" * 40
#: Steps that only some starts allow, which keeps the enumeration small.
EXTRAS = frozenset(
    {"ask", "fail", "begin", "hold", "correct", "break", "push", "revert", "stack", "requeue"}
)


@frozen
class Start:
    """The task's options and gate, the steps that all machines have seen, and further steps."""

    before: str = ""
    extras: str = ""
    gate: dict | None = None
    goal: dict | None = None
    lands: bool = True
    forge: bool = False
    needs_approval: bool = True
    is_unattended: bool = False


_REVIEW, _HUMAN = {"review": "Read it"}, {"human": True}
STARTS = {
    "new": Start(gate=_REVIEW, extras="ask"),
    "running": Start("begin", extras="fail"),
    "delivered": Start("deliver", gate=_REVIEW),
    "approved": Start("deliver approve", gate=_HUMAN),
    "holds": Start("deliver", extras="hold"),
    "corrections": Start("deliver", extras="correct"),
    "pushed": Start("deliver push", extras="break"),
    "landed": Start("deliver land", extras="revert"),
    "pull-request": Start("deliver propose", forge=True),
    "stacked": Start("deliver stack"),
    "no-target": Start(gate=_HUMAN, lands=False),
    "goal": Start(goal={"judge": True}),
    "unattended-goal": Start(goal={}, needs_approval=False),
    "unattended-project": Start(goal={"judge": True}, needs_approval=False, is_unattended=True),
    "proposed-goal": Start("plan", goal={}),
    "pauses": Start("deliver", extras="pause brake resume"),
    "paused": Start("pause", extras="pause brake resume"),
    "paused-project": Start(extras="pause-project brake-project resume-project activate-project"),
    "cancelled-project": Start(
        "deliver", extras="cancel-project pause-project resume-project comment"
    ),
    "asked": Start("ask", extras="ask requeue"),
    "incidents": Start("deliver", extras="comment agent-comment"),
    "archives": Start("deliver", extras="archive archive-project comment"),
    "budgets": Start("limit-cost limit-runs", extras="limit-cost limit-runs limit-per_task"),
    "paused-plan": Start("plan", goal={}, extras="pause-subtask brake-subtask resume-subtask"),
    "built-goal": Start("plan approve work work", goal={"judge": True}),
}


@define(eq=False)
class Step:
    """`about` is a delivery: its commit, or the subtasks of a breakdown."""

    what: str
    knew: frozenset
    about: object = None
    #: Whether the task was done on its machine, and what a question or an answer said.
    was_done: bool = False
    text: str = ""
    #: False if the task itself was archived on its machine.
    was_in_project: bool = True

    def saw(self, other):
        return other in self.knew


class World:
    def __init__(self, start, names="ab", *, slow="", extras=()):
        self.start, self.extras = start, {*start.extras.split(), *extras}
        self.machines = {name: Machine(name) for name in names}
        for name in set(names) - set(slow):
            self.machines[name].memory.tick(SLOW_MS)
        self.steps, self._numbers = [], count(1)
        #: By landing key: the merge and the commit that it merged; the head of the pull request.
        self.target, self.pulls = {}, {}
        self.project = self.task = self.dependant = None

    async def set_up(self):
        start, first = self.start, self.machines["a"]
        options = {} if start.goal is None else {"breakdown": True, **start.goal}
        self.project = (await first.call("create", title="Shop", kind="project", key="shop"))["id"]
        options["under"] = self.project
        self.task = (await first.call("create", title="Task", key="task", **options))["id"]
        if start.gate:
            await first.call("gate_add", name="gate", on=self.task, **start.gate)
        if start.is_unattended:
            await first.call("budget_set", node="/", runs=1_000, hard=True)
            await first.call("project_mode", unattended=True)
        elif not start.needs_approval:
            await first.call("breakdown_approval", setting="off")
        for what in start.before.split():
            await self.take("a", what)
        await self.meet()

    async def meet(self, names=None):
        """Exchange entries, all at once, until nobody writes any more. False if they never stop."""
        machines = [self.machines[name] for name in names or self.machines]
        for _ in range(MEETING_ROUNDS_MAX):
            entries = {key: it for machine in machines for key, it in machine.entries.items()}
            steps = {step for machine in machines for step in machine.knows}
            heard = [await machine.hear(entries, steps) for machine in machines]
            if not any(heard):
                return True
        return False

    def options(self, name):
        """Return the steps that a machine can take. The first one moves the task on."""
        machine = self.machines[name]
        steps = controls.lifting(self, machine) or self.own_options(machine)
        return list(dict.fromkeys([*steps, *controls.options(self, machine)]))

    def own_options(self, machine):
        stage = machine.stage(self.task)
        found = {
            "waiting": "work" if self._workable(machine) else "",
            "needs_answer": "answer requeue",
            "failed": "reopen",
            "cancelled": "reopen",
        }.get(stage)
        if found is None:
            find = self._task_options if self.start.goal is None else self._goal_options
            found = find(machine, stage)
        steps = found.split() + ["cancel"] * (stage not in {"done", "cancelled"})
        return [what for what in steps if what not in EXTRAS or what in self.extras]

    def _goal_options(self, machine, stage):
        if stage == "ready":
            is_due = judgement.is_due(machine.replica, id_bytes(self.task))
            return "met plan object" if is_due else "plan"
        if stage == "review":
            is_plan = machine.history(self.task).current.document["subtasks"]
            return "approve reject" if is_plan else "approve object"
        takes_verdict = judgement.takes_verdict(Context(machine, True), id_bytes(self.task))
        return "reopen" + " object" * takes_verdict if stage == "done" else ""

    def _task_options(self, machine, stage):
        history, task = machine.history(self.task), id_bytes(self.task)
        delivery = history.current
        match stage:
            case "ready":
                return "deliver begin ask fail"
            case "running" if history.state.holder:
                return "deliver fail"
            case "review" if delivery and not history.state.is_ended:
                return (
                    "attest" if "attested" in delivery.missing else "approve"
                ) + " reject correct"
            case "landing" if self.start.forge:
                is_open = is_proposed(machine.replica, task, delivery)
                return ("merge feedback" if is_open else "propose") + " reject"
            case "landing":
                return "land conflict reject hold correct break push" + " stack" * (
                    not self.dependant
                )
            case "done":
                return "reopen" + " revert" * bool(history.landing)
        return ""

    def _workable(self, machine):
        """Return the subtasks, checks and reverts that the task waits for, and that can go on."""
        awaited = machine.tasks.links.prerequisites(id_bytes(self.task))
        awaited.sort(key=lambda task: machine.tasks.row(task).creation)
        return [id_text(it) for it in awaited if machine.stage(id_text(it)) == "ready"]

    async def take(self, name, what):
        if what == "meet":
            await self.meet(name)
            return
        machine = self.machines[name]
        for each in self.machines.values():
            each.memory.tick(STEP_MS)
        step = Step(what, frozenset(machine.knows), self.delivered(machine))
        step.was_in_project = machine.tasks.links.parent(id_bytes(self.task)) == id_bytes(
            self.project
        )
        step.was_done = machine.stage(self.task) == "done"
        if what == "reopen" and machine.stage(self.task) != "done":
            step.what = "requeue"
        with _cut_off(machine):
            if what in controls.STEPS:
                await controls.take(self, machine, step)
            else:
                await self._end_idle_claim(machine, what)
                await getattr(self, f"_{what}")(machine, step)
        self.steps.append(step)
        machine.knows.add(step)
        await reconcile(machine)

    async def _end_idle_claim(self, machine, what):
        """End a duplicate run's claim on a task that is delivered, as its worker would."""
        history = machine.history(self.task)
        if history.current and history.state.holder and what != "cancel":
            await machine.call("release", node=self.task, force=True)

    def delivered(self, machine, task=None):
        delivery = machine.history(task or self.task).current
        return delivery and (delivery.commit or tuple(delivery.document["subtasks"]))

    def _commit(self):
        return f"{next(self._numbers):04x}" * 10

    # -- agents ---------------------------------------------------------------------------------

    async def _begin(self, machine, _, task=None):
        await machine.call("claim", "agent", node=task or self.task)
        if self.start.lands:
            options = {"target": "main", "pull_request": self.start.forge and not task}
            await machine.call("change_begin", "agent", node=task or self.task, **options)

    async def _deliver(self, machine, step, task=None):
        await self._begin(machine, step, task)
        step.about = commit = self._commit()
        work = {"node": task or self.task, "commit": commit}
        await machine.call("change_record", "agent", base=BASE, **work)
        await machine.call("done", "agent", files=["file"], result=commit, **work)

    async def _fail(self, machine, _):
        await machine.call("claim", "agent", node=self.task)
        await machine.call("fail", "agent", node=self.task)

    async def _ask(self, machine, step):
        step.text = f"Question {len(self.steps)}?"
        await machine.call("claim", "agent", node=self.task)
        await machine.call("ask", "agent", node=self.task, text=step.text)

    async def _attest(self, machine, step):
        check = id_text(check_id(id_bytes(self.task), machine.history(self.task).current.attempt))
        await machine.call("claim", "reviewer", node=check)
        await machine.call(
            "gate_verdict", "reviewer", node=check, commit=step.about, reviewed=["gate"]
        )
        await machine.call("done", "reviewer", node=check)

    async def _stack(self, machine, step):
        created = await machine.call("create", title="Dependant", after=[self.task])
        self.dependant = created["id"]
        claim = prepare_claim(Context(machine, True), id_bytes(self.dependant), None, "main")
        await machine.submit([claim], session="agent")
        await self._deliver(machine, step, self.dependant)

    def dependants_change(self, machine):
        delivery = machine.history(self.dependant).current
        return delivered_change(Context(machine, True), id_bytes(self.dependant), delivery)

    async def _work(self, machine, step):
        step.about = task = self._workable(machine)[0]
        is_revert = self.start.goal is None and not checked_task(
            machine.replica.store, id_bytes(task)
        )
        if is_revert:
            await machine.call("done", node=task, override="Reverted by hand")
        else:
            await machine.call("done", "agent", node=task)

    async def _plan(self, machine, step):
        parts = [{"title": it, "acceptance_criteria": "It works", "files": [it]} for it in "xy"]
        await machine.call("claim", "agent", node=self.task)
        await machine.call("done", "agent", node=self.task, subtasks=json.dumps(parts))
        step.about = tuple(machine.history(self.task).latest.document["subtasks"])

    async def _met(self, machine, _):
        basis = judgement.basis_of(machine.replica, id_bytes(self.task))
        await machine.call("claim", "agent", node=self.task)
        await machine.call("done", "agent", node=self.task, met=basis, result="It is met")

    # -- landers --------------------------------------------------------------------------------

    def _key(self, machine):
        return landing_key(id_bytes(self.task), target_of(machine.replica, id_bytes(self.task)))

    async def _push(self, machine, step):
        """Push, or find the push, but die before recording it. None if a correction returns it."""
        key = self._key(machine)
        merge, merged = self.target.get(key) or (self._commit(), step.about)
        receipt = {"commit": merge, "tree": merge, "outcome": "passed", "found": key in self.target}
        try:
            await machine.call(
                "landing_receipt", "lander", node=self.task, delivered=step.about, **receipt
            )
        except Conflict:
            if self.delivered(machine):
                raise
            step.what = "conflict"
            return None
        self.target[key] = merge, merged
        if step.what == "push":
            await machine.call("landing_release", "lander", node=self.task)
        return {"branch": "main", "commit": merge, "merged": merged}

    async def _land(self, machine, step):
        if landing := await self._push(machine, step):
            await machine.call("landing_accept", "lander", node=self.task, **landing)
            step.about = landing["merged"]

    async def _conflict(self, machine, step, cause="conflict"):
        why = {"commit": step.about, "cause": cause, "reason": "It does not merge"}
        await machine.call("landing_reject", "lander", node=self.task, **why)

    async def _break(self, machine, step):
        await self._conflict(machine, step, "check")

    async def _hold(self, machine, _):
        why = {"reason": "Its patch has changed", "patch": self._commit()}
        await machine.call("landing_hold", "lander", node=self.task, **why)

    async def _propose(self, machine, step):
        self.pulls[self._key(machine)] = step.about
        record = {"delivered": step.about, "fields": [["number", len(self.pulls)]]}
        await machine.call("pull_request_record", "lander", node=self.task, **record)

    async def _merge(self, machine, step):
        key = self._key(machine)
        merge, step.about = self.target.setdefault(key, (self._commit(), self.pulls[key]))
        landing = {"branch": "main", "commit": merge, "head": step.about}
        await machine.call("pull_request_merged", "lander", node=self.task, **landing)

    async def _feedback(self, machine, step):
        feedback = {"commit": step.about, "feedback": ["CI fails"]}
        await machine.call("pull_request_return", "lander", node=self.task, **feedback)

    # -- people ---------------------------------------------------------------------------------

    async def _approve(self, machine, _):
        await machine.call("review", node=self.task, approve=True)

    async def _reject(self, machine, _):
        await machine.call("review", node=self.task, reject="Not like this")

    _object = _reject

    async def _answer(self, machine, step):
        step.text = f"Answer {len(self.steps)}"
        await machine.call("answer", node=self.task, text=step.text)

    async def _correct(self, machine, _):
        await machine.call("tell", to=self.task, text="Use the other file", now=True)

    async def _cancel(self, machine, _):
        await machine.call("cancel", node=self.task)

    async def _reopen(self, machine, _):
        await machine.call("reopen", node=self.task)

    _requeue = _reopen

    async def _revert(self, machine, _):
        await machine.call("reopen", node=self.task, revert=True)


@contextmanager
def _cut_off(machine):
    """Let the other machines' leases expire, so that a claim takes theirs over."""
    machine.beats.isolated_ms = 2**40
    yield
    machine.beats.isolated_ms = 0
