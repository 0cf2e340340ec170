"""
Histograms of the durations of this machine's runs and steps.

They begin at the first scrape, so a node that nobody scrapes pays nothing for them. A run may end
in many ways, of which its worker reports only some, so the ends are read from the replica.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, Final, get_args

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.timing import Timing
from mesh.features.agents.questions import questions_of
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.items.declared import handler_of
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.task_state import Step
lazy from mesh.features.agents.attempts import attempts_of
lazy from mesh.features.runs.swarm_labels import OTHER, SwarmLabels
lazy from mesh.runs.ends import ENDS, RunOutcome

BUCKETS_S: Final = (0.1, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3_600.0)
#: The names of functions that get series of their own. A guess.
STEPS_MAX: Final = 50
#: Likewise for declared handlers, which have no histograms.
HANDLERS_MAX: Final = 200
#: For the attempts without a recorded cause. Any other outcome is `done`.
_BY_OUTCOME: Final[Mapping[str, RunOutcome]] = {
    "failed": "failed",
    "asked": "waiting",
    "released": "stopped",
    "lost": "lost",
    "cancelled": "lost",
}

#: By the label of a swarm, and then an outcome or the name of a step's function.
type Histograms = defaultdict[tuple[str, str], Timing]


def _histograms() -> Histograms:
    return defaultdict(partial(Timing, bounds_s=BUCKETS_S))


@define(eq=False)
class RunTimes:
    """One node's histograms, and the claims of its runs that are going on."""

    runs: Histograms = field(factory=_histograms)
    steps: Histograms = field(factory=_histograms)
    #: By the label of a swarm, that of a handler, and an outcome.
    handler_runs: Counter[tuple[str, str, str]] = field(factory=Counter)
    wanted: trio.Event = field(factory=trio.Event)
    _functions: set[str] = field(factory=set)
    _handlers: set[str] = field(factory=set)
    _claims: dict[WorknodeId, Step] = field(factory=dict)

    def keep_only(self, swarms: Collection[str]) -> None:
        """Begin to measure, and have histograms for exactly these labels of swarms."""
        self.wanted.set()
        tables: tuple[dict[Any, Any], ...] = (self.runs, self.steps, self.handler_runs)
        for table in tables:
            for key in [it for it in table if it[0] not in swarms and it[0] != OTHER]:
                del table[key]
        # Prometheus sees no increase in a series that begins at 1.
        for swarm in swarms:
            for outcome in get_args(RunOutcome):
                self.runs.setdefault((swarm, outcome), Timing(bounds_s=BUCKETS_S))

    def label_of(self, swarm: str, handler: str) -> str:
        """Return the label of a declared handler, whose counts of runs then exist."""
        if len(self._handlers) < HANDLERS_MAX:
            self._handlers.add(handler)
        label = handler if handler in self._handlers else OTHER
        if (swarm, label, "done") not in self.handler_runs:
            self.handler_runs.update({(swarm, label, it): 0 for it in get_args(RunOutcome)})
        return label

    def note_step(self, node: Node, task: WorknodeId, function: str, duration_ms: int) -> None:
        if len(self._functions) < STEPS_MAX:
            self._functions.add(function)
        swarm = node.services.get(SwarmLabels).nearest(node, task)
        label = function if function in self._functions else OTHER
        self.steps[swarm, label].add(duration_ms / 1_000)

    def note_changes(self, node: Node, items: Collection[WorknodeId] | None) -> None:
        """Count the runs of the changed *items* that have ended. None stands for all items."""
        if items is None:
            items = {*self._claims, *node.tasks.claimed([node.node_key])}
        for task in items:
            before = self._claims.pop(task, None)
            claim = node.tasks.claims.get(node.node_key, task)
            if claim is not None:
                self._claims[task] = claim
            if before is not None and (claim is None or claim.attempt != before.attempt):
                self._note_end(node, task, before)

    def _note_end(self, node: Node, task: WorknodeId, claim: Step) -> None:
        if (outcome := _outcome(Context(node, is_running=True), task, claim)) is not None:
            swarm = node.services.get(SwarmLabels).nearest(node, task)
            took_ms = max(0, node.now().wall_ms - milliseconds(claim.hlc))
            self.runs[swarm, outcome].add(took_ms / 1_000)
            if handler := handler_of(node.replica.store, task):
                self.handler_runs[swarm, self.label_of(swarm, handler), outcome] += 1


def _outcome(context: Context, task: WorknodeId, claim: Step) -> RunOutcome | None:
    """Return how the run of *claim* has ended; None for a claim to review or land."""
    own = (context.node.node_key.hex(), claim.attempt)
    attempts = attempts_of(context, task, questions_of(context, task))
    run = next((it for it in attempts if (it["node_id"], it["attempt"]) == own), None)
    if run is None:
        return None
    cause = run["cause"]
    if cause is not None and cause != "stopped":
        return ENDS[cause].outcome
    return _BY_OUTCOME.get(run["outcome"], "done")


async def measure_runs(node: Node) -> None:
    """From the first scrape on, count each run of this machine when its claim ends."""
    times = node.services.get(RunTimes)
    await times.wanted.wait()
    feed = ChangeFeed()
    while True:
        change = node.next_change
        await refresh_backlog(node, TimeSlices(node))
        is_new_store = feed.attach(node.replica.store)
        changed = feed.changed.copy()
        feed.changed.clear()
        times.note_changes(node, None if is_new_store else changed)
        await change.wait()
