"""People who say no, on either machine, and what must hold of their decisions."""

from __future__ import annotations

from random import Random

import trio
from attrs import define, field

from mesh.core.errors import Denied, MeshError
from tests.nights.faults import cut_off

#: How long an agent may go on once its node knows that its goal is cancelled.
STOP_S_MAX = 8
#: How long the work below a cancelled goal is watched.
_STOPPED_S = 60
_ENDED = {"done", "cancelled"}
_STANDS = "a person's decision stands"


@define
class Refusal:
    """
    Attributes:
        kind: The rejection of a `delivery`, a `breakdown` or a `goal`, or a goal's `cancellation`.
        stages: The person waits for the task to be in one of these.
        is_cut_off: The network is partitioned shortly before it is made.
        made_s: When the node accepted it.
        subtasks: Those of a rejected breakdown, or the open ones of a cancelled goal.
        heard_by: The nodes that are known to have it.
        is_lifted: A person on one of those has since approved the task.
    """

    kind: str
    title: str
    stages: tuple
    machine: int
    is_cut_off: bool
    delay_s: float
    task: str | None = None
    is_pending: bool = True
    made_s: float | None = None
    subtasks: set = field(factory=set)
    heard_by: set = field(factory=set)
    is_lifted: bool = False

    @property
    def word(self):
        """What a rejection says. An agent that reads it writes a file of that name."""
        return f"no-{self.title}"


class Refusals:
    """They are drawn in the nights that start from `mesh setup`."""

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} refusals")
        wanted = [
            ("delivery", task.title, random.choice((("review", "landing"), ("landing",))))
            for task in random.sample(night.planned, random.choice((0, 1, 1, 2)))
        ]
        on_goal = random.choice(
            (
                ("breakdown", "goal", ("review",)),
                ("goal", "goal", ("ready", "running", "done")),
                ("goal", "goal", ("done",)),
                ("cancellation", "goal", ("waiting",)),
                ("cancellation", "goal", random.choice((("running",), ("review",), ("waiting",)))),
            )
        )
        wanted += [on_goal] * (night.goal.is_drawn and random.random() < 0.8)
        self.drawn = [
            Refusal(*it, random.randrange(2), random.random() < 0.5, random.choice((0, 0, 3, 15)))
            for it in wanted
            if night.setup.is_drawn
        ]

    @property
    def is_open(self):
        return any(one.is_pending for one in self.drawn)

    def made(self, kind):
        return [one for one in self.drawn if one.kind == kind and one.made_s is not None]

    # -- the people -----------------------------------------------------------------------------

    def start(self, nursery):
        ids = {task.title: key for key, task in self.night.tasks.items()}
        for one in self.drawn:
            one.task = ids.get(one.title, self.night.goal.id)
            nursery.start_soon(self._attend, one)

    async def _attend(self, one):
        night, host = self.night, self.night.machines[one.machine].host
        while not await self._is_due(one, host):  # noqa: ASYNC110
            await trio.sleep(2)
        if one.is_cut_off:
            night.clock.nursery.start_soon(cut_off, night)
        await trio.sleep(one.delay_s)
        try:
            await self._make(one, host)
            outcome = "too late" if one.made_s is None else "made"
        except MeshError as error:
            outcome = error.message
            if error.code == Denied.code:
                night.violate("a person with the right roles may decide", outcome)
        night.log("person", f"on {host.name}, says no ({one.kind}) to {one.title}: {outcome}")
        # The invariants are read on one machine, which must have heard of it.
        while not night.network.agrees():  # noqa: ASYNC110
            await trio.sleep(1)
        one.heard_by = {machine.host.name for machine in night.machines}
        await trio.sleep(10)
        if one in self.made("cancellation"):
            await self._clear_away(host)
        one.is_pending = False

    async def _clear_away(self, host):
        """Subtasks wait in case their goal is reopened. None may run, and later they are ended."""
        await trio.sleep(_STOPPED_S)
        for task in await self._below(host):
            if task["stage"] == "running" and not self.night.faults_left:
                self.night.violate("a goal's cancellation stops its agents", task["id"])
            if task["stage"] not in _ENDED:
                await host.do("cancel", node=task["id"])

    async def _is_due(self, one, host):
        stage = await host.stage(one.task)
        if one.kind == "goal" and stage in one.stages:
            return bool(await host.do("list", under=one.task, where="stage=done"))
        return stage in {*one.stages, *_ENDED}

    async def _make(self, one, host):
        if one.kind == "cancellation":
            if await host.stage(one.task) == "done":
                return
            await host.do("cancel", node=one.task)
            one.subtasks = {it["id"] for it in await self._below(host) if it["stage"] != "done"}
        else:
            listed = [it for it in await host.do("review") if it["id"] == one.task]
            said = await host.do("review", node=one.task, reject=one.word)
            # The goal may have moved on, and a rejection is of whatever it then offers.
            one.kind = "breakdown" if "breakdown_approved" in said else said.get("about", one.kind)
            one.subtasks = {subtask["id"] for it in listed for subtask in it["subtasks"]}
        one.made_s, one.heard_by = self.night.clock.now(), {host.name}

    def note_approval(self, host, task):
        for one in self.made("delivery"):
            one.is_lifted |= one.task == task and host.name in one.heard_by

    async def _below(self, host):
        listed = await host.do("list", under=self.night.goal.id, kind="task")
        return [it for it in listed if not it["title"].startswith(("Check: ", "goal"))]

    # -- the agents -----------------------------------------------------------------------------

    def heed(self, program, task):
        """Let an agent that is about to finish act on a rejection."""
        if (word := f"no-{task.title}").encode() in program.stdin:
            (program.folder / word).write_text(word)
        night, key = self.night, program.environment["MESH_TASK_ID"]
        if self.is_barred(program.machine, key, STOP_S_MAX) and not night.faults_left:
            night.violate("no agent works for a cancelled goal or a rejected breakdown", key)

    def is_barred(self, machine, task, for_s=0):
        """Whether a person at *machine* has called *task* off, at least *for_s* ago."""
        night = self.night
        return any(
            night.machines[one.machine] is machine and night.clock.now() > one.made_s + for_s
            for one in (*self.made("cancellation"), *self.made("breakdown"))
            if task in one.subtasks
        )

    # -- the morning ----------------------------------------------------------------------------

    async def audit(self, files):
        for machine in self.night.machines if self.drawn else ():
            causes = (await machine.host.do("report"))["causes"]
            urgent = (it for it in causes if it["needs_person"] and _is_despite(it))
            alerted = {task["id"] for cause in urgent for task in cause["tasks"]}
            await self._audit_work(machine.host, files, alerted)
            if self.night.goal.is_drawn:
                await self._audit_goal(machine.host, files)

    async def _audit_work(self, host, files, alerted):
        """What is done in spite of a person is flagged and needs one, and nothing else is."""
        night = self.night
        standing = (one for one in self.made("delivery") if not one.is_lifted)
        rejected = {one.task for one in standing if one.word not in files}
        barred = {task for one in self.drawn if one.made_s for task in one.subtasks}
        for task, planned in night.tasks.items():
            view = await host.do("show", node=task)
            is_flagged = any(map(_is_despite, view["flags"]))
            if view["stage"] == "done" and task in rejected | barred:
                if not is_flagged or task not in alerted:
                    night.violate(_STANDS, f"{task} is done on {host.name}, with {view['flags']}")
            elif is_flagged and planned in night.planned and task not in night.judge.cancelled:
                night.violate("only work that has passed over a decision is flagged", task)

    async def _audit_goal(self, host, files):
        night, view = self.night, await host.do("show", node=self.night.goal.id)
        if self.made("cancellation") and view["stage"] != "cancelled":
            night.violate(_STANDS, f"the cancelled goal is {view['stage']} on {host.name}")
        is_answered = night.goal.id in night.people.accepted or any("amends" in f for f in files)
        if self.made("goal") and not is_answered:
            night.violate(_STANDS, f"the rejected goal is {view['stage']} without further work")


def _is_despite(flag):
    return flag["code"].startswith("despite_")
