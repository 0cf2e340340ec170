"""Looks at each node's tasks now and then: which ones wait and why, and how they have ended."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import trio
from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.api.embedded import Node
from mesh.core.errors import MeshError
from mesh.features.reporting.progress.ready_times import ready_since_ms
from mesh.features.reporting.waiting.waits import LEFT, Waits
from mesh.features.tasks.batches.mapped_tasks import open_children
from mesh.features.tasks.outcomes.results import BODY
from mesh.operations.context import Context
from mesh.testing.ledger import Ledger
from mesh.testing.records import Cause, Wait
from mesh.testing.verdict import FINALLY, Verdict
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of, path_of, short_id
from mesh.worknode.resumption.mailbox import messages_of
from mesh.worknode.swarms.inputs import joined_text
from mesh.worknode.syntax.text import id_bytes, id_text

#: A wait is long if it lasts this many heartbeats.
_LONG_BEATS: Final = 2
#: In real time, the looks take at most this share of a node's time.
_TIME_SHARE_MAX: Final = 0.02
_PAGE: Final = 1_000
_ENDS: Final = frozenset({Stage.DONE, Stage.FAILED, Stage.CANCELLED})
#: The stages in which a task without a run waits, with the reason if its node gives none.
_REASONS: Final = {
    Stage.READY: "it is ready, but no worker for it is free",
    Stage.RUNNING: "it is claimed, and no handler runs",
    Stage.NEEDS_ANSWER: "it waits for an answer",
    Stage.PAUSED: "it is paused",
}


@frozen
class FinalState:
    """A task at the time of the verdict. *end* is its stage, with any result."""

    stage: str
    end: str
    flags: list[str]

    @property
    def is_done(self) -> bool:
        return self.stage == Stage.DONE


@define
class _Task:
    """
    What the looks have found out about one task.

    Attributes:
        ends: How it has ended on each node while the mesh was not whole.
        waits: Each wait up to its last sighting, by the number of runs before it.
        left: By the key of a wait and a node: why that node has left the task to another.
        over: The keys of the waits that a node has seen end without a run.
        awaited: While it waits for a message: the number of its runs, and how many messages the
            node of the last one has.
    """

    path: str
    short: str
    #: The cause of a repeat across a partition, by the settings that its swarms have had.
    apart: Cause = Cause.PARTITION
    ends: dict[str, str] = field(factory=dict)
    waits: dict[int, Wait] = field(factory=dict)
    left: dict[int, dict[str, str]] = field(factory=dict)
    over: set[int] = field(factory=set)
    awaited: tuple[int, int] | None = None


class Inspector:
    """Adds what the nodes know to what the handlers have written into the *ledger*."""

    def __init__(self, ledger: Ledger, beat_s: float) -> None:
        self._ledger = ledger
        self._beat_s = beat_s
        self._tasks: dict[str, _Task] = {}
        #: By node: the time of its last look, and the tasks that were open then.
        self._looked_s: dict[str, float] = {}
        self._open: dict[str, set[str]] = {}
        self._lock = threading.Lock()

    async def watch(self, name: str, node: Node) -> None:
        """Look at a node once per heartbeat, until cancelled."""
        took_s = 0.0
        while True:
            await trio.sleep(max(self._beat_s, took_s / _TIME_SHARE_MAX))
            began_s = time.perf_counter()
            await self.look(name, node)
            took_s = time.perf_counter() - began_s

    async def look(self, name: str, node: Node) -> None:
        with suppress(MeshError):
            await node.settled()
            self._ledger.end_bare_claims()
            with self._lock:
                closed = self._note_open_tasks(name, node)
            if not self._ledger.is_whole:
                for task in closed:
                    await self._note_end(name, node, task)

    def _note_open_tasks(self, name: str, node: Node) -> list[str]:
        """Note the waits on a node; return the tasks that may have ended since its last look."""
        waits = Waits(Context(node, is_running=True))
        before_s = self._looked_s.get(name, 0.0)
        now_ms = node.now().wall_ms
        still_open = set()
        for task in node.tasks.open():
            stage = node.tasks.stage(task, now_ms)
            if stage is not None and stage not in _ENDS:
                still_open.add(id_text(task))
                # After a restart, it is the part that runs or waits, and never the address.
                if node.tasks.current(task) == task:
                    self._note_open_task(name, node, task, stage, waits)
        ran = self._ledger.tasks_run_since(before_s)
        closed = (self._open.get(name, set()) | ran) - still_open
        self._open[name] = still_open
        self._looked_s[name] = self._ledger.clock()
        return sorted(closed)

    def _note_open_task(
        self, name: str, node: Node, task: WorknodeId, stage: Stage, waits: Waits
    ) -> None:
        if (known := self._tasks.get(id_text(task))) is None:
            known = _Task(path_of(node.replica, task), short_id(node.replica, task))
            self._tasks[id_text(task)] = known
        known.apart = _partition_cause(node, task) or known.apart
        runs = self._ledger.runs.get(id_text(task), [])
        # After a run, other nodes may not know what has become of the task.
        if runs and runs[-1].node != name and not self._ledger.was_down_since(runs[-1]):
            runs_before, count = known.awaited or (None, 0)
            if runs_before == len(runs) and len(messages_of(node.replica, task)) > count:
                reason = f"its message is on {name}, and has not reached {runs[-1].node}"
                self._note_cut_off(known, len(runs), reason)
            return
        row = node.tasks.row(task)
        assert row is not None
        is_receiving = stage not in _REASONS and bool(
            row.suspension and row.suspension.is_receiving
        )
        was_receiving = known.awaited is not None
        known.awaited = (len(runs), len(messages_of(node.replica, task))) if is_receiving else None
        if self._ledger.faults and (cut_off := self._cut_off_end(name, node, task)):
            self._note_cut_off(known, len(runs), cut_off)
            return
        if stage not in _REASONS or any(run.ended_s == math.inf for run in runs):
            if not (is_receiving and was_receiving):
                known.over.add(len(runs))
            return
        now_s = self._ledger.clock()
        if len(runs) not in known.waits or len(runs) in known.over:
            now_ms = node.now().wall_ms
            age_s = (now_ms - ready_since_ms(node, task, now_ms)) / 1_000
            ended_s = max((run.ended_s for run in runs), default=0.0)
            began_s = max(now_s - age_s, ended_s, self._looked_s.get(name, 0.0))
            known.waits[len(runs)] = Wait(began_s, 0.0, _REASONS[stage])
            known.over.discard(len(runs))
        wait = known.waits[len(runs)]
        found = waits.of(task)
        reason = wait.reason if found is None else f"{name} said: {found.wait['message']}"
        if found is not None and found.subject.endswith(LEFT):
            known.left.setdefault(len(runs), {})[name] = reason
            reason = wait.reason
        known.waits[len(runs)] = Wait(wait.began_s, now_s - wait.began_s, reason)

    def _cut_off_end(self, name: str, node: Node, task: WorknodeId) -> str | None:
        """Name a task for which *task* waits here, although it has ended on another node."""
        obstacle = node.tasks.waits.obstacle(task, node.now().wall_ms)
        children = open_children(Context(node, is_running=True), task)
        for other in (*children, *(obstacle.on if obstacle else ())):
            awaited = self._tasks.get(id_text(other))
            if awaited is not None and awaited.ends and name not in awaited.ends:
                return f"{awaited.path} has ended on {min(awaited.ends)}, unknown to {name}"
        return None

    def _note_cut_off(self, known: _Task, runs: int, reason: str) -> None:
        now_s = self._ledger.clock()
        is_new = runs not in known.waits or runs in known.over
        began_s = now_s if is_new else known.waits[runs].began_s
        known.waits[runs] = Wait(began_s, now_s - began_s, reason)
        known.over.discard(runs)

    async def _note_end(self, name: str, node: Node, task: str) -> None:
        with suppress(MeshError):  # The task has not reached this node, or was pruned.
            shown = await node.show(task)
            if shown["stage"] in _ENDS:
                with self._lock:
                    known = self._tasks.setdefault(task, _Task(shown["path"], shown["short"]))
                    known.ends.setdefault(name, _end_text(node, shown))

    async def final_states(self, node: Node) -> dict[str, FinalState]:
        """Return the state of every task on *node*, by id."""
        states: dict[str, FinalState] = {}
        flags = {
            task["id"]: [flag["message"] for flag in task["flags"]]
            for task in (await node.ask("report"))["flagged"]
        }
        while page := await node.list(kind="task", past=next(reversed(states), None), limit=_PAGE):
            for it in page:
                with self._lock:
                    known = self._tasks.setdefault(it["id"], _Task(it["path"], it["short"]))
                known.path = it["path"]
                stage = str(it["stage"])
                needs_detail = known.ends or stage == Stage.FAILED
                end = _end_text(node, await node.show(it["id"])) if needs_detail else stage
                states[it["id"]] = FinalState(stage, end, flags.get(it["id"], []))
                known.apart = _partition_cause(node, id_bytes(it["id"])) or known.apart
        return states

    def verdict(
        self,
        states: Mapping[str, FinalState],
        nodes: list[str],
        real_causes: Mapping[str, float] | None,
    ) -> Verdict:
        """Return the verdict. In real time there are no *real_causes*."""
        ledger = self._ledger
        now_s = ledger.clock()
        with self._lock:
            tasks = {task: _Task(task, "") for task in list(ledger.runs)} | self._tasks
            names = _unique_names(tasks)
            waits = [(names[task], self._longest_wait(task, it)) for task, it in tasks.items()]
        by_step = [
            calls
            for task in tasks
            for calls in ledger.calls(task, names[task], apart=tasks[task].apart)
        ]
        by_step.sort(key=lambda calls: (calls[0].at_s, calls[0].task))
        long_s = _LONG_BEATS * self._beat_s
        long_waits = [(name, it) for name, it in waits if it and it.seconds >= long_s]
        return Verdict(
            repeated={(it[0].task, it[0].step): it for it in by_step if it[-1].cause},
            differed={
                names[task]: {**dict(sorted(tasks[task].ends.items())), FINALLY: state.end}
                for task, state in states.items()
                if set(tasks[task].ends.values()) - {state.end}
            },
            flagged={names[it]: state.flags for it, state in states.items() if state.flags},
            waited=dict(sorted(long_waits, key=lambda it: (-it[1].seconds, it[0]))),
            unfinished={names[it]: state.end for it, state in states.items() if not state.is_done},
            real_s=now_s if real_causes is None else sum(real_causes.values(), 0.0),
            real_causes={cause: it for cause, it in (real_causes or {}).items() if it},
            calls=sorted((it for calls in by_step for it in calls), key=lambda it: it.at_s),
            runs=ledger.handler_runs(names),
            faults=[evolve(it, ended_s=min(it.ended_s, now_s)) for it in ledger.faults],
            nodes=nodes,
            elapsed_s=now_s,
        )

    def _longest_wait(self, task: str, known: _Task) -> Wait | None:
        runs = self._ledger.runs.get(task, [])
        waits = []
        for number, wait in known.waits.items():
            run = runs[number] if number < len(runs) else None
            seconds = wait.seconds
            if run is not None and number not in known.over:
                seconds = run.began_s - wait.began_s
            # If the task has run elsewhere, it has not waited because a node left it alone.
            left = known.left.get(number, {})
            reason = left.get(run.node) if run else next(iter(left.values()), None)
            waits.append(Wait(wait.began_s, seconds, reason or wait.reason))
        return max(waits, key=lambda it: it.seconds, default=None)


def _partition_cause(node: Node, task: WorknodeId | None) -> Cause | None:
    """Return the cause that names a task's shares; None without `when_apart=share`."""
    node.tasks.refresh()
    if (
        task is None
        or node.tasks.settings.shared_since_ms(ancestors_of(node.replica.store, task)) is None
    ):
        return None
    if node.tasks.settings.hosts_of(ancestors_of(node.replica.store, task)) is not None:
        return Cause.PARTITION_WITH_MAJORITY
    if node.tasks.settings.is_shared_by_region(task):
        return Cause.PARTITION_WITH_SHARE_BY_REGION
    return Cause.PARTITION_WITH_SHARE


def _end_text(node: Node, shown: Mapping[str, Any]) -> str:
    stage = str(shown["stage"])
    detail = ""
    if stage == Stage.DONE:
        result = shown["result"] or {}
        detail = result.get("text") or ""
        # A long result, or one of several lines, is stored as a document.
        if document := id_bytes(result.get("document") or ""):
            detail = joined_text(node.replica, document, BODY)
    elif stage == Stage.FAILED:
        # After a partition, the last attempt may be one that has lost its claim.
        reasons = (it["reason"] for it in reversed(shown.get("attempts") or ()))
        detail = next(filter(None, reasons), "") or (shown.get("wait") or {}).get("message", "")
    return f"{stage}: {detail}" if detail else stage


def _unique_names(tasks: Mapping[str, _Task]) -> dict[str, str]:
    uses = Counter(it.path for it in tasks.values())
    return {
        task: it.path if uses[it.path] == 1 else f"{it.path} ({it.short})"
        for task, it in tasks.items()
    }
