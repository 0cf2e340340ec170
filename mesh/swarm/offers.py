"""
Offers: the tasks that a node's agents can claim now, and the choice among them.

Tasks of the node's region, or of no region, come first, then those of a region that needs help
(`mesh.swarm.regions`). A region is a preference, not a restriction. A one-off request gets any
available task; a polling agent waits a while before it takes a task that the region's own idle
agents have left. An agent that names a subtree does not wait for those idle agents, since they may
serve another subtree. No worker takes a task that is left to a known worker of the task's region.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice, takewhile

from attrs import evolve

from capability.ids import WorknodeId
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.core.inputs import Now
from mesh.swarm.head_starts import HeadStarts
from mesh.swarm.heartbeats import Beats
from mesh.swarm.regions import has_waited_enough, overloaded_regions, task_to_help_with
from mesh.swarm.selection import candidates, missing
from mesh.swarm.shares import Shares
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.backlog.search import NO_SHORTCUTS, Shortcuts
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.store import Store

#: A task, and how many seconds to wait for other nodes before claiming it. Seconds without a task
#: say when to look again.
Choice = tuple[WorknodeId | None, float]


def _is_any(_task: WorknodeId) -> bool:
    return True


def is_holder_unresponsive(beats: Beats, store: Store, task: WorknodeId) -> bool:
    """
    Whether the node that claimed a task has missed heartbeats for longer than the lease.

    The task is then offered to others.
    """
    state = store.task_state(task)
    claim = state.holder
    if claim is None or not isinstance(claim.value, int):
        return False
    author = store.order(dot_entry(claim.at))[0]
    return beats.is_lease_expired(author, lease_ms=claim.value, takeovers=state.takeovers)


def abandoned_tasks(beats: Beats, backlog: Backlog, now: Now) -> Iterator[WorknodeId]:
    """Yield the claimed tasks whose holders are unresponsive."""
    # Reading a claim is costly, and after a start all nodes are missing. So skip the nodes on
    # which not even the shortest lease has expired, and read claims only as they are needed.
    gone = [key for key in missing(beats, backlog, now) if beats.is_lease_expired(key, lease_ms=1)]
    claimed = backlog.claimed(gone) if gone else ()
    return (task for task in claimed if is_holder_unresponsive(beats, backlog.store, task))


@define
class Offers:
    """The tasks that one caller can claim at one instant, filtered by the predicate *wanted*."""

    beats: Beats
    backlog: Backlog
    now: Now
    wanted: Callable[[WorknodeId], bool] = _is_any
    #: The distance to other regions.
    far: Mapping[str, float] = field(factory=dict)
    #: A subtree outside which *wanted* is always false; it only saves time.
    under: WorknodeId | None = None
    shortcuts: Shortcuts = NO_SHORTCUTS
    #: Returns the shares of the backlog, if any of their machines is out of reach.
    shares: Callable[[], Shares | None] = lambda: None
    #: The node's record, for a caller that keeps looking during a head start. Any other caller is
    #: given the task, and sleeps through it.
    head_starts: HeadStarts | None = None
    #: Returns the tasks of other regions that idle workers there are about to take.
    left_to_regions: Callable[[], Collection[WorknodeId]] = tuple

    def is_elsewhere(self, task: WorknodeId) -> bool:
        """Whether *task* belongs to a region other than this node's."""
        own_region = self.beats.region
        return bool(own_region) and self.backlog.region(task) not in {"", own_region}

    # -- all ------------------------------------------------------------------------------------

    def everywhere(self) -> Iterator[WorknodeId]:
        """
        Yield all claimable tasks, most urgent first.

        Those of this node's region, or of none, come first. Within a priority, tasks with an
        unresponsive holder follow the unclaimed ones.
        """
        yield from self.local_tasks()
        yield from self._other_regions_tasks()

    def _other_regions_tasks(self) -> Iterator[WorknodeId]:
        own_region = self.beats.region
        if own_region:
            others = {name for name in self.backlog.order.regions() if name not in {"", own_region}}
            yield from self._offered(others, self.is_elsewhere)

    def local_tasks(self) -> Iterator[WorknodeId]:
        """Yield the tasks of this node's region or of none; all, if the node has no region."""
        own_region = self.beats.region
        regions = {"", own_region} if own_region else None
        return self._offered(regions, lambda task: not self.is_elsewhere(task))

    def _abandoned(self, in_regions: Callable[[WorknodeId], bool]) -> Iterator[WorknodeId]:
        """Yield the tasks with an unresponsive holder, unless a job here is taking them over."""
        backlog = self.backlog
        return (
            task
            for task in abandoned_tasks(self.beats, backlog, self.now)
            if task not in backlog.promised
            and not is_stub(backlog.store, task)
            and self.wanted(task)
            and in_regions(task)
        )

    def _abandoned_elsewhere(self) -> Iterator[WorknodeId]:
        return self._abandoned(self.is_elsewhere)

    def _offered(
        self, regions: Collection[str] | None, in_regions: Callable[[WorknodeId], bool]
    ) -> Iterator[WorknodeId]:
        backlog = self.backlog
        abandoned = self._abandoned(in_regions)
        ready = backlog.search.ready(
            self.now.wall_ms,
            regions,
            under=self.under,
            wanted=self.wanted,
            shortcuts=self.shortcuts,
        )
        first = next(abandoned, None)
        for task in ready:
            while first is not None and backlog.priority(first) < backlog.priority(task):
                yield first
                first = next(abandoned, None)
            yield task
        if first is not None:
            yield first
            yield from abandoned

    # -- one ------------------------------------------------------------------------------------

    def best(self, *, waited_ms: int, waits: bool, names_subtree: bool = False) -> Choice:
        """
        Choose the caller's next task, and the seconds to wait before claiming it.

        Tasks for this node's region are preferred.

        Args:
            waited_ms: How long the caller has been idle.
            waits: Whether the caller will ask again if it gets no task.
            names_subtree: Whether the caller asks only for one subtree. The idle agents in other
                regions' heartbeats then say nothing about its tasks.
        """
        tasks = self._candidates(Offers.local_tasks)
        helper = self._as_helper() if self.beats.region and not tasks else None
        if helper is not None and names_subtree:
            tasks = helper._candidates(Offers._other_regions_tasks)  # noqa: SLF001 - a copy
        elif helper is not None:
            # The lease has already given the holder's region its time, and all of it may be gone.
            tasks = self._candidates(Offers._abandoned_elsewhere)
        if self.head_starts is not None:
            self.head_starts.forget_taken(self.backlog, self.now)
        if tasks and waits and waited_ms:
            # Whatever has woken this caller has woken the idle agents of all nodes.
            return self._after_head_start(tasks)
        if helper is None or tasks or names_subtree:
            return next(iter(tasks), None), 0.0
        return helper._help(waited_ms=waited_ms, waits=waits)  # noqa: SLF001 - a copy

    def _as_helper(self) -> Offers:
        """Return these offers without the tasks that are left to their regions."""
        left = self.left_to_regions()
        return evolve(self, wanted=lambda task: task not in left and self.wanted(task))

    def _help(self, *, waited_ms: int, waits: bool) -> Choice:
        task, pause = self._from_overloaded_region(waited_ms)
        if task is not None or (waits and not has_waited_enough(self.beats, waited_ms)):
            return task, pause
        return self._choose(Offers.everywhere), 0.0

    def elsewhere(self) -> Choice:
        """
        Choose a task of another region, if any, and the seconds to wait before claiming it.

        Regions with more ready tasks than idle agents are preferred. No task is taken from a
        responsive holder.
        """
        task, pause = self._from_overloaded_region(0)
        if task is not None:
            return task, pause
        return self._choose(lambda it: filter(it.is_elsewhere, it.everywhere())), 0.0

    def _after_head_start(self, tasks: Sequence[WorknodeId]) -> Choice:
        if self.head_starts is None:
            return HeadStarts().soonest(self.beats, self.backlog, tasks[:1], self.now)
        task, pause_s = self.head_starts.soonest(self.beats, self.backlog, tasks, self.now)
        return (None if pause_s else task), pause_s

    def _choose(self, listing: Callable[[Offers], Iterator[WorknodeId]]) -> WorknodeId | None:
        return next(iter(self._candidates(listing)), None)

    def _candidates(self, listing: Callable[[Offers], Iterator[WorknodeId]]) -> list[WorknodeId]:
        if (shares := self.shares()) is None:
            tasks = self._equal(listing(self), _is_any)
        else:
            # Whose a task is costs less to find out than whether it is wanted.
            equal = self._equal(listing(evolve(self, wanted=_is_any)), self.wanted)
            tasks = shares.next_tasks(equal, self.wanted, self.backlog.settings.is_shared_by_region)
        return candidates(self.beats, self.backlog, tasks, self.now)

    def _equal(
        self, tasks: Iterator[WorknodeId], wanted: Callable[[WorknodeId], bool]
    ) -> Iterator[WorknodeId]:
        """Yield the first wanted task, and those that follow it with the same priority."""
        if (first := next(filter(wanted, tasks), None)) is not None:
            priority = self.backlog.priority(first)
            yield first
            yield from takewhile(lambda task: self.backlog.priority(task) == priority, tasks)

    def _least_urgent(self, region: str) -> Iterator[WorknodeId]:
        last = self.backlog.search.ready(
            self.now.wall_ms, (region,), from_last=True, shortcuts=self.shortcuts
        )
        if (shares := self.shares()) is None:
            return filter(self.wanted, last)
        # A share is worked on from its beginning, since the other side takes it from the end.
        equal = list(islice(self._equal(last, self.wanted), shares.searched_max))
        return shares.next_tasks(
            reversed(equal), self.wanted, self.backlog.settings.is_shared_by_region
        )

    def _from_overloaded_region(self, waited_ms: int) -> Choice:
        beats = self.beats
        backlog = self.backlog
        now = self.now
        for region in overloaded_regions(
            beats, backlog, now, distances=self.far, waited_ms=waited_ms
        ):
            choice = task_to_help_with(beats, backlog, self._least_urgent(region), now)
            if choice is not None:
                return choice
        return None, 0.0
