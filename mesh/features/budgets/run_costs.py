"""
What the latest runs of each Python handler have used, from which its next run's cost is expected.

The runs are read from the log, so machines agree, and a restart forgets little. They are read only
when a budget is tight enough for them to matter.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from statistics import median_low
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.features.agents.registry import has_loop
from mesh.features.agents.usage import Reported, Run, counted_runs
from mesh.features.budgets.spending import Budget
from mesh.features.index.service import index_of
from mesh.features.index.spent import SpentChange
from mesh.node.node import Node
from mesh.storage.index_file import IndexReset
from mesh.worknode.items.declared import handler_of, scope_of
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.resumption.steps import has_steps
from mesh.worknode.state.inheritance import per_parent
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.tenants import swarm_of

#: How many of a handler's latest runs count.
SAMPLES_MAX: Final = 16
#: A run that was stopped would have used more. A guess.
STOPPED_FACTOR: Final = 2
#: Below this number of runs, the next may use as much more. The first to end are the cheapest.
_FEW: Final = 4
#: How many of the latest tasks are read at once. A guess.
_UNREAD_MAX: Final = 512
_HANDLERS_MAX: Final = 4_096
_LATEST: Final = """
    SELECT task, tokens, cost + coalesce(estimated, 0) FROM spent ORDER BY at_ms DESC LIMIT ?
"""

#: An app and the name of its handler. Other tasks are known by their parent, with an empty name.
type Handler = tuple[WorknodeId, str]


class Use(NamedTuple):
    """What one run has used."""

    tokens: int = 0
    cost_micros: int = 0

    @classmethod
    def of(cls, reported: Reported) -> Use:
        return cls(reported.tokens or 0, reported.charged_micros)

    def part_of(self, budget: Budget) -> float:
        """Return the highest fraction that this is of a limit on tokens or cost."""
        of_tokens = self.tokens / budget.tokens if budget.tokens else 0
        return max(of_tokens, self.cost_micros / budget.cost_micros if budget.cost_micros else 0)


class _Sample(NamedTuple):
    at_ms: int
    use: Use
    was_stopped: bool

    @property
    def whole(self) -> Use:
        return Use(*(STOPPED_FACTOR * it for it in self.use)) if self.was_stopped else self.use


class Expected(NamedTuple):
    """
    What a handler's latest runs have used, for each unit by itself.

    Attributes:
        highest: The most, or more if there are few runs.
        likely: The most, but among many runs without the one that has used most.
        typical: The median.
    """

    highest: Use
    likely: Use
    typical: Use

    @classmethod
    def of(cls, samples: Collection[_Sample]) -> Expected:
        tokens, costs = map(sorted, zip(*(it.whole for it in samples), strict=True))
        factor = STOPPED_FACTOR if len(samples) < _FEW else 1
        highest = Use(factor * tokens[-1], factor * costs[-1])
        likely = -2 if 2 * len(samples) >= SAMPLES_MAX else -1
        typical = map(median_low, zip(*(it.use for it in samples), strict=True))
        return cls(highest, Use(tokens[likely], costs[likely]), Use(*typical))


def handler_for(store: Store, task: WorknodeId) -> Handler:
    """Return what tells the handler of *task* from others. All tenants of a swarm share theirs."""
    address = address_of(store, task)
    name = handler_of(store, address)
    parent = store.parent(address) or store.root
    place = _app_of(store, parent) if name else parent
    return swarm_of(store, place) or place, name


_app_of: Final = per_parent(scope_of)


@define(eq=False)
class RunCosts:
    """One node's samples."""

    _node: Node
    #: No run that this node has seen is expected to use more.
    ceiling: Use = field(factory=Use)
    _unread: dict[WorknodeId, None] = field(factory=dict)
    _samples: dict[Handler, dict[object, _Sample]] = field(factory=dict)
    _expected: dict[Handler, Expected] = field(factory=dict)

    @classmethod
    def of(cls, node: Node) -> RunCosts:
        return node.services.get(cls, lambda: cls._following(node))

    @classmethod
    def _following(cls, node: Node) -> RunCosts:
        costs = cls(node)
        index = index_of(node)
        with suppress(IndexReset):
            for row in reversed(index.rows(_LATEST, _UNREAD_MAX)):
                costs._note(*row)
        index.run_observers.append(costs._observe)
        return costs

    def _observe(self, changes: list[SpentChange]) -> None:
        for change in changes:
            for run in change.new:
                self._note(run.task, run.tokens, run.cost_micros + (run.estimated_micros or 0))

    def _note(self, task: WorknodeId, tokens: int, cost_micros: int) -> None:
        put_newest(self._unread, task, None, _UNREAD_MAX)
        self._raise_ceiling(tokens, cost_micros)

    def _raise_ceiling(self, tokens: int, cost_micros: int) -> None:
        most_tokens, most_micros = self.ceiling
        if STOPPED_FACTOR * tokens > most_tokens or STOPPED_FACTOR * cost_micros > most_micros:
            self.ceiling = Use(
                max(most_tokens, STOPPED_FACTOR * tokens),
                max(most_micros, STOPPED_FACTOR * cost_micros),
            )

    def expected(self, handler: Handler) -> Expected | None:
        """Return None until a run of *handler* has ended."""
        while self._unread:
            self._read(self._unread.popitem()[0])
        if handler not in self._samples:
            return None
        if handler not in self._expected:
            self._expected[handler] = Expected.of(self._samples[handler].values())
        return self._expected[handler]

    def _read(self, task: WorknodeId) -> None:
        replica = self._node.replica
        for run in counted_runs(replica, task)[-SAMPLES_MAX:]:
            claim = run.claim
            if run.end is not None and has_loop(
                replica, replica.author_of(claim.at), claim.session
            ):
                self._add(task, run)

    def _add(self, task: WorknodeId, run: Run) -> None:
        store = self._node.replica.store
        handler = handler_for(store, task)
        samples = self._samples.get(handler, {})
        use = Use.of(run.reported)
        # An outage or a deployment ends runs before their first request, which says nothing about
        # their cost. But a handler that only ever waits between its steps must become known too.
        is_telling = any(use) or run.result or (not samples and has_steps(store, task))
        if not is_telling:
            return
        samples[task, run.claim.at] = _Sample(run.at_ms, use, bool(run.reported.stopped))
        self._raise_ceiling(*samples[task, run.claim.at].whole)
        if len(samples) > SAMPLES_MAX:
            del samples[min(samples, key=samples.__getitem__)]
        put_newest(self._samples, handler, samples, _HANDLERS_MAX)
        self._expected.clear()
