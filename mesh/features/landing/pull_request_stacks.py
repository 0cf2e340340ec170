"""
A task's place in a stack of pull requests, derived from its prerequisites and their records.

A pull request has one base. So a task gets one before its prerequisites have landed only if their
pull requests form a single line down to the target.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce
from typing import NamedTuple, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.agents.claim_views import current_delivery
from mesh.features.landing.delivered import delivered_change
from mesh.features.landing.pull_requests import is_empty, is_proposed, record_of
from mesh.features.landing.records import commit_in, landing_of, texts_in
from mesh.features.tasks.claiming.stacking import layers_of
from mesh.operations.context import Context
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.text import id_bytes, id_text


class Lower(TypedDict):
    """
    Work below a task that has not landed: an open pull request, or else a delivery.

    Attributes:
        number: That of the pull request, which comes from `branch`; 0 for a delivery.
        floors: As in `Place`.
    """

    id: str
    short: str
    number: int
    branch: str
    commit: str | None
    floors: list[str]


class Place(TypedDict):
    """
    What is below a task.

    Attributes:
        after: The prerequisites that must land first.
        lower: Their work and that of theirs, from the bottom. See also `Stacks.outline`.
        is_ready: That is one line of pull requests, each with its task's current delivery.
        floors: Commits whose history is not the task's work, though its pull request may have it.
    """

    after: list[str]
    lower: list[Lower]
    is_ready: bool
    floors: list[str]


@define
class _Task:
    after: list[WorknodeId]
    #: None if it adds nothing, or has been merged into the one below.
    work: Lower | None
    stacked_on: str | None
    is_ready: bool


class _Pile(NamedTuple):
    """The two ends of some work, and whether it is one line of current pull requests."""

    bottom: Lower | None = None
    top: Lower | None = None
    is_line: bool = True

    def under(self, task: _Task) -> _Pile:
        """Return this pile with the work of *task* on top."""
        if task.work is None:
            return self
        fits = task.is_ready and task.stacked_on == (self.top["id"] if self.top else None)
        return _Pile(self.bottom or task.work, task.work, self.is_line and fits)


@define
class Stacks:
    """Answers for one operation, and reads each task once."""

    context: Context
    _tasks: dict[WorknodeId, _Task] = field(factory=dict)
    _piles: dict[WorknodeId, _Pile] = field(factory=dict)

    def place(self, task_id: WorknodeId) -> Place:
        """Cost: O(the work below)."""
        return self._place(task_id, [task.work for task in self._below(task_id) if task.work])

    def outline(self, task_id: WorknodeId) -> Place:
        """
        Like `place`, but `lower` has only its two ends and the base of the task's pull request.

        So the outlines of a whole stack are linear in its depth.
        """
        pile = self._pile(task_id)
        record = record_of(self.context.node.replica, task_id)
        lower = [pile.bottom, pile.top]
        if record and pile.top and pile.top["branch"] != record["base"]:
            works = (task.work for task in self._below(task_id))
            lower[1:1] = [work for work in works if work and work["branch"] == record["base"]]
        return self._place(task_id, list({work["id"]: work for work in lower if work}.values()))

    def is_ready(self, task_id: WorknodeId) -> bool:
        """Return the `is_ready` of the task's `Place`."""
        pile = self._pile(task_id)
        return pile.top is not None and pile.is_line

    def _place(self, task_id: WorknodeId, lower: list[Lower]) -> Place:
        return {
            "after": list(map(id_text, self._task(task_id).after)),
            "lower": lower,
            "is_ready": self.is_ready(task_id),
            "floors": self.floors(task_id),
        }

    def _pile(self, top: WorknodeId) -> _Pile:
        """Return what is below a task. Along a chain, each pile is made from the one before."""
        chain: dict[WorknodeId, WorknodeId] = {}
        task = top
        while task not in self._piles:
            after = self._task(task).after
            if task in chain:  # In a cycle, no pile contains that of another task.
                chain = {}
                task = top
            elif len(after) == 1:
                chain[task] = after[0]
                task = after[0]
                continue
            self._piles[task] = reduce(_Pile.under, self._below(task), _Pile())
        for task, below in reversed(chain.items()):
            self._piles[task] = self._piles[below].under(self._task(below))
        return self._piles[top]

    def to_build_on(self, task_id: WorknodeId, after: list[str]) -> Place | None:
        """Return the place of a task that starts; None if no stacked pull request is involved."""
        self._task(task_id).after = self._known(after)
        place = self.place(task_id)
        replica = self.context.node.replica
        records = (record_of(replica, task) for task in self._tasks)
        return place if any(record and record["is_stacked"] for record in records) else None

    def landings(self, task_id: WorknodeId) -> list[str]:
        """Return the commits with which the tasks that a task was stacked on have landed."""
        tasks = self._known(layer.task for layer in layers_of(self.context, task_id))
        found = (landing_of(self.context.node.replica, task) for task in tasks)
        return [landing["commit"] for landing in found if landing]

    def _known(self, tasks: Iterable[str]) -> list[WorknodeId]:
        store = self.context.node.replica.store
        return [it for it in map(id_bytes, dict.fromkeys(tasks)) if it and store.exists(it)]

    def _below(self, top: WorknodeId) -> list[_Task]:
        """Return all that is below *top*, each task after its own prerequisites."""
        ordered = []
        seen = {top}
        todo = [(task, False) for task in self._task(top).after]
        while todo:
            task, is_due = todo.pop()
            if is_due:
                ordered.append(self._task(task))
            elif task not in seen:
                seen.add(task)
                todo += [(task, True), *((other, False) for other in self._task(task).after)]
        return ordered

    def _task(self, task_id: WorknodeId) -> _Task:
        if task_id not in self._tasks:
            self._tasks[task_id] = self._read(task_id)
        return self._tasks[task_id]

    def _read(self, task_id: WorknodeId) -> _Task:
        node = self.context.node
        replica = self.context.node.replica
        delivery = current_delivery(replica, task_id)
        record = record_of(replica, task_id)
        if delivery is None:
            named = {layer.task for layer in layers_of(self.context, task_id)}
        else:
            named = set(delivered_change(self.context, task_id, delivery)["after"])
        after = [
            other for other in node.tasks.links.prerequisites(task_id) if id_text(other) in named
        ]
        has_delivery = is_proposed(replica, task_id, delivery)
        state = record and record["state"]
        if is_empty(replica, task_id, delivery) or (has_delivery and state == "merged"):
            return _Task(after, None, None, is_ready=False)
        work: Lower = {
            "id": id_text(task_id),
            "short": short_id(replica, task_id),
            "number": 0,
            "branch": "",
            "commit": commit_in(delivery.document.get("commit")) if delivery else None,
            "floors": texts_in(delivery.document.get("bases")) if delivery else [],
        }
        if record is None or state != "open":
            return _Task(after, work, None, is_ready=False)
        work["number"], work["branch"] = record["number"], record["branch"]
        work["commit"], work["floors"] = record["head"], self.floors(task_id)
        is_landing = node.tasks.stage(task_id, node.now().wall_ms) is Stage.LANDING
        below = record["stacked_on"]
        return _Task(after, work, below["id"] if below else None, has_delivery and is_landing)

    def floors(self, task_id: WorknodeId) -> list[str]:
        """Return the `floors` of the task's `Place`."""
        replica = self.context.node.replica
        record = record_of(replica, task_id)
        if record is None or not record["is_stacked"]:
            return []
        # A person may have merged a later head of the pull request below into this one.
        floors = record["floors"]
        tasks = [it["id"] for it in [record["stacked_on"]] if it]
        if not floors:  # Its writer died before it recorded them.
            layers = layers_of(self.context, task_id)
            floors = [it.commit for it in layers]
            tasks = [it.task for it in layers]
        records = filter(None, (record_of(replica, task) for task in self._known(tasks)))
        return [*floors, *filter(None, (other["head"] for other in records))]
