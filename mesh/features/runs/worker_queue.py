"""
The worker queue: idle workers wait here, in the node, until they have a claim.

Workers with the same filter wait in one FIFO line. Only the first one searches for work when
something changes, and the next takes over as soon as it has selected a task. An edit therefore
costs one search per line, and a new task wakes one worker. A line whose subtree has no open task
wakes only for changes there.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any, Final, NamedTuple, NotRequired, TypedDict
from weakref import WeakValueDictionary

import trio
from attrs import evolve

from capability.entry import LANE_DATA
from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.effects import Log
from mesh.core.errors import Denied, Unavailable, Unknown
from mesh.core.events import Event
from mesh.core.sessions import is_detected, process_in
from mesh.core.writes import FinishTask, ReleaseTask
from mesh.features.agents.authority import require_not_revoked
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    holds_attempt,
    is_lease_expired,
    work_view,
)
from mesh.features.runs import takers
from mesh.features.runs.absent_shares import left_to_absent
from mesh.features.runs.due_schedules import is_task_due
from mesh.features.runs.empty_subtrees import EmptySubtrees
from mesh.features.runs.first_claims import DEBOUNCE_S_MAX, QUIET_EVENTS_MAX, rivals_of, until_turn
from mesh.features.runs.groups import GroupChoice, GroupView, group_view
from mesh.features.runs.home_regions import left_to_their_regions
from mesh.features.runs.metering import note_worker
from mesh.features.runs.own_workers import AnyRegistration, is_frozen, note_alive
from mesh.features.runs.run_stops import Jobs
from mesh.features.runs.running_tasks import RunId, RunningTasks
from mesh.features.splits.majority import is_claim_stored
from mesh.features.tasks.batches.new_tasks import NewTasks
from mesh.features.tasks.claiming import hiccups
from mesh.features.tasks.claiming.best_claims import ClaimOptions, claim_some, end_claim
from mesh.features.tasks.claiming.claims import confirm
from mesh.features.tasks.claiming.eligibility import Eligibility, TaskFilter
from mesh.features.tasks.claiming.rates import next_room_s
from mesh.features.tasks.claiming.ready import count, offered
from mesh.features.tasks.claiming.search import Search, Selection
from mesh.features.tasks.outcomes.claim_outcomes import is_called_off, release_count
from mesh.features.tasks.steering.step_questions import about_to_resume
from mesh.features.tasks.steering.trust import LocalTrust
from mesh.node.first_sync import CatchingUp, catch_up, is_catching_up, why_claims_wait
from mesh.node.subscriptions import Reset, Subscription
from mesh.operations import provisional
from mesh.operations.args import (
    WorkerClaimArgs,
    WorkerRecallArgs,
)
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.storage.loop_registry import LoopRegistration
from mesh.storage.worker_registry import Registration
from mesh.swarm.head_starts import HeadStarts
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import VALIDATE
from mesh.worknode.lifecycle.obstacles import column_of
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.resumption.steps import is_step_change
from mesh.worknode.state.task_state import TAKEN_OVER
from mesh.worknode.syntax.text import id_bytes

#: The first in line also polls this often without an event: retries fall due and leases expire.
_POLL_S: Final = 1.0
#: The others poll this often: a task may be assigned to one of them, and they count as idle only
#: while they keep asking.
_FOLLOWER_POLL_S: Final = 10.0
#: A waiter rests for this multiple of a search's duration, which keeps fruitless searches to a
#: tenth of the node's time. It rests only once it owes more than `DEBOUNCE_S_MAX`, so a few
#: searches cause no delay.
_REST_PER_SEARCH: Final = 9
#: A request that has waited this long for a catch-up returns, so that its worker shows the reason.
_CATCH_UP_S: Final = 10.0
#: The most tasks of one claim, so that it fits into an entry and keeps the node for little time.
_CLAIMED_MAX: Final = 128
#: A task that could not be claimed, for lack of a quorum or a permission, is passed over this long.
SKIP_S: Final = 30.0
#: After this many takeovers of a task, each further one uses an attempt, since the task may be what
#: brings machines down. A guess.
FREE_TAKEOVERS_MAX: Final = 5


class WorkerClaim(TypedDict):
    """
    The response to a worker's request for work: the task claimed for it, if any.

    Without a task, `empty` is true if the worker asked to stop when no work remains (`until_empty`)
    and none does. It is false if the wait timed out or was ended.
    """

    task: WorkView | None
    empty: bool
    releases: NotRequired[int]
    exclusive: NotRequired[bool]
    group: NotRequired[GroupView]
    #: The answer of `change_begin`, if that was performed with the claim.
    start: NotRequired[Any]


class Recalled(TypedDict):
    """The response to a worker that cancels its waiting requests for a task: their number."""

    recalled: int


@frozen
class Loop:
    """
    What an SDK loop adds to a request for tasks.

    *on_selected* is called with each task before it is claimed. *accept*, if given, says which
    tasks the loop takes.
    """

    on_selected: Callable[[WorknodeId], None]
    accept: Callable[[WorknodeId], bool] | None
    registration: LoopRegistration | None = None
    #: All claims of one request share it.
    groups: GroupChoice = field(factory=GroupChoice)


class Claimed(NamedTuple):
    """The tasks that a wait has claimed. Without any, *is_empty* says that no work remains."""

    tasks: list[WorkView]
    is_empty: bool = False


class _NeedsVoters(Exception):
    """The selected task is exclusive, so its claim may take long."""


@define(eq=False)
class WorkerQueue:
    """The idle workers of one node, whose requests wait in FIFO order for a task to claim."""

    lines: WeakValueDictionary[str, trio.StrictFIFOLock] = field(factory=WeakValueDictionary)
    waiters: set[_Waiter] = field(factory=set)
    #: Tasks that this node's workers are not offered, each until a time on trio's clock.
    withheld: dict[WorknodeId, float] = field(factory=dict)
    empty_subtrees: EmptySubtrees = field(factory=EmptySubtrees)

    def withhold(self, task: WorknodeId, duration_s: float) -> None:
        self.withheld[task] = trio.current_time() + duration_s

    def recall_loops(self, only: LoopRegistration | None) -> int:
        """End the waits of one loop, or of all, and return their number."""
        waiters = [it for it in self.waiters if it.loop and only in {None, it.loop.registration}]
        for waiter in waiters:
            waiter.recall()
        return len(waiters)

    def expire(self) -> None:
        now_s = trio.current_time()
        self.withheld = {task: end_s for task, end_s in self.withheld.items() if end_s > now_s}


@define(eq=False)
class _Waiter:
    """One idle worker's request for a task, which waits until it claims one or times out."""

    context: Context
    args: WorkerClaimArgs
    queue: WorkerQueue
    deadline_s: float
    may_ask_voters: bool = True
    #: How many tasks to claim together.
    most: int = 1
    #: Set for a loop of the SDK, which runs no command.
    loop: Loop | None = None
    #: Whether to pass over a task on which another node has a head start, instead of sleeping until
    #: the head start ends.
    keeps_looking: bool = False
    #: When the first of those head starts ends.
    _head_start_end_s: float = math.inf
    #: When this waiter will have rested for all of its searches.
    _rested_s: float = -math.inf
    _line: trio.StrictFIFOLock | None = None
    #: Holds the turn and the event subscription while this waiter is first in line.
    _turn: ExitStack = field(factory=ExitStack)
    _events: Subscription | None = None
    _has_news: bool = False
    _is_recalled: bool = False
    #: Whether it has been woken inside the write window of a creation.
    _joins_creation: bool = False
    #: How long the latest search then waited for the disk, for which it owes no rest.
    _commit_s: float = 0.0
    _sleep: trio.CancelScope = field(factory=trio.CancelScope)
    #: The first task of each selection of the latest search.
    _selected: list[WorknodeId] = field(factory=list)
    _groups: GroupChoice = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._groups = self.loop.groups if self.loop else GroupChoice.of(self.args)

    def task_filter(self) -> TaskFilter:
        return evolve(TaskFilter.of(self.args), accept=self.loop.accept if self.loop else None)

    async def run(self) -> Claimed:
        task_filter = self.task_filter()
        values = [value for name, value in self.args.items() if name != "seconds"]
        key = repr([*values, self.loop is None, task_filter.accept is None, str(self._groups)])
        line = self._line = self.queue.lines.setdefault(key, trio.StrictFIFOLock())
        self.queue.waiters.add(self)
        self.keeps_looking = self.deadline_s > trio.current_time()
        worker = self._registration()
        note_alive(self.context.node, worker)
        try:
            # A frozen worker asks again when it wakes.
            while not is_frozen(self.context.node, worker):
                began_s = trio.current_time()
                with provisional.readings() as missing:
                    if (claimed := await self._claim_once_caught_up(task_filter)) is not None:
                        return claimed
                    is_empty = self.args["until_empty"] and _is_empty(self.context, task_filter)
                now_s = trio.current_time()
                searched_s = now_s - began_s - self._commit_s
                self._commit_s = 0.0
                owed_s = max(0, self._rested_s - now_s) + _REST_PER_SEARCH * searched_s
                self._rested_s = now_s + min(2 * DEBOUNCE_S_MAX, owed_s)
                if missing:
                    await self._wait_for(missing)
                elif is_empty:
                    return Claimed([], is_empty=True)
                else:
                    await self._wait(line)
                if trio.current_time() >= self.deadline_s:
                    break
            return Claimed([])
        finally:
            self._turn.close()
            self.queue.waiters.discard(self)

    def _registration(self) -> AnyRegistration | None:
        if self.loop is not None:
            return self.loop.registration
        process = process_in(self.context.session)
        return process and Registration(self.context.node.home.path, process)

    async def _wait_for(self, missing: provisional.Missing) -> None:
        """Wait until budgets are added up, but look for tasks outside of them now and then."""
        self._sleep = trio.move_on_at(min(self.deadline_s, trio.current_time() + _FOLLOWER_POLL_S))
        with self._sleep:
            await provisional.finish(missing)

    async def _claim_once_caught_up(self, task_filter: TaskFilter) -> Claimed | None:
        """Like `claim`, but wait if the node is catching up; end the request if that takes long."""
        while not self._is_recalled:
            self._sleep = trio.CancelScope()
            with suppress(CatchingUp):
                claim = self._claim_with_creation if self._joins_creation else self.claim
                tasks = await claim(task_filter)
                return Claimed(tasks) if tasks else None
            with self._sleep:
                if not await catch_up(self.context.node, _CATCH_UP_S):
                    self.context.warn(why_claims_wait(self.context.node))
                    break
        return Claimed([])

    async def _claim_with_creation(self, task_filter: TaskFilter) -> list[WorkView]:
        """Claim in the commit of a creation. Without a claim, the creation's event follows."""
        self._joins_creation = self.may_ask_voters = False
        try:
            async with self.context.node.one_entry():
                tasks = await self.claim(task_filter)
                searched_s = trio.current_time()
            self._commit_s = trio.current_time() - searched_s
        except _NeedsVoters:
            tasks = []
        finally:
            self.may_ask_voters = True
        return tasks

    def _join_creation(self, empty: WorknodeId | None) -> bool:
        """Wake for a creation that is not yet committed, if the turn would come at once anyway."""
        node = self.context.node
        is_rested = self._rested_s - DEBOUNCE_S_MAX <= trio.current_time()
        if not is_rested or self._sleep.cancel_called or rivals_of(node):
            return False
        node.tasks.refresh()
        if empty is not None and not node.tasks.links.open_count(empty):
            return False
        self._joins_creation = True
        self._sleep.cancel()
        return True

    def recall(self) -> None:
        """
        End this idle worker's wait to be given a task.

        If a task is already being claimed for it, the worker still receives that task.
        """
        self.deadline_s = trio.current_time()
        self._is_recalled = True
        self._sleep.cancel()

    async def claim(self, task_filter: TaskFilter) -> list[WorkView]:
        """Search once, and claim the best tasks that can be claimed."""
        node = self.context.node
        require_not_revoked(self.context)  # Otherwise its worker would wait in vain.
        await refresh_backlog(node, TimeSlices(node))
        options = ClaimOptions(
            offline=self.args["offline"],
            branch=self.args["branch"],
            worker_version=self.args["worker_version"],
        )
        while True:
            self._selected.clear()
            self._head_start_end_s = math.inf
            search = self._search(task_filter)
            hiccups.warn_if_alone(self.context)
            has_peers = bool(node.beats.links)
            node.services.get(Jobs).note(self.context.session, search.task_filter)
            try:
                views = await claim_some(
                    search, options, may_wait=False, on_selection=self._on_selection
                )
            except (Denied, Unavailable, Unknown) as error:
                if not self._selected or node.failure is not None or isinstance(error, CatchingUp):
                    raise
                self.queue.withhold(self._selected[-1], SKIP_S)
                fields = (("task", self._selected[-1].hex()), ("error", error.message))
                node.log(Log("warning", "worker.task_skipped", fields))
                if isinstance(error, Unknown):
                    # The claim may yet be written; the worker's next call would then return it.
                    raise
                continue
            if not views:
                self._after_vain_search()
                return []
            views = [it for it in views if not await _fail_if_taken_too_often(self.context, it)]
            if views:
                return [it for it in views if await self._may_start(it, has_peers=has_peers)]

    def _search(self, task_filter: TaskFilter) -> Search:
        context = self.context
        accept = self._accept(task_filter)
        wanted = self._groups.narrowed(context, task_filter)
        return Search(
            context,
            evolve(wanted, accept=accept, held_back=left_to_absent, is_loop=True, remembers=True),
            most=self.most,
            will_retry=True,
            head_starts=context.services.get(HeadStarts) if self.keeps_looking else None,
            left_to_regions=partial(left_to_their_regions, context),
            on_selected=self._on_selected,
        )

    def _after_vain_search(self) -> None:
        node = self.context.node
        if self._selected and node.replica.recovery.is_active:
            # The search mistakes a restored node's refusal to write for a lost race. This call
            # raises that refusal, so that the worker learns the cause.
            node.replica.writer.may_write(LANE_DATA)
        # After a race, claims of a ready task are refused until the reconciler has set its status.
        # So if one search has selected a task twice in vain, skip it briefly.
        if self._selected and self._selected[-1] in self._selected[:-1]:
            self.queue.withhold(self._selected[-1], _POLL_S)
        self._wake_named_agents()

    async def _may_start(self, view: WorkView, *, has_peers: bool) -> bool:
        task, attempt = _run_of(view)
        if not await self._outlasts_hiccup(task, attempt):
            return False
        return not (has_peers and await _release_if_paused(self.context, task))

    async def _outlasts_hiccup(self, task: WorknodeId, attempt: int) -> bool:
        """
        Hold a new claim whose confirmation a hiccup has cut short. Return whether it may start.

        If this request ends before the hiccup does, the claim is released.
        """
        node = self.context.node
        while hiccups.holds_back(node, hiccups.awaited_hiccup(node), task):
            if trio.current_time() >= self.deadline_s:
                await end_claim(self.context, ReleaseTask(task))
                return False
            with ExitStack() as stack:
                if self not in self.queue.waiters:
                    self.queue.waiters.add(self)
                    stack.callback(self.queue.waiters.discard, self)
                self._sleep = stack.enter_context(trio.move_on_at(self.deadline_s))
                await hiccups.until_over(node)
                await catch_up(node, _CATCH_UP_S)
            await confirm(self.context)
            hiccups.warn_if_alone(self.context)
            if not holds_attempt(self.context, task, attempt):
                return False
        return True

    def _wake_named_agents(self) -> None:
        """
        Wake others in this line if the first has claimed nothing although a task is ready.

        A session that the user has named may have other rights, and so be able to claim the task.
        """
        node = self.context.node
        own = self.context.session
        if not self._has_news:
            return
        self._has_news = False
        others = [
            waiter
            for waiter in self.queue.waiters
            if waiter._line is self._line  # noqa: SLF001 - of the same class
            and waiter.context.session != own
            and not (is_detected(own) and is_detected(waiter.context.session))
        ]
        under = self.context.subtree(self.args["under"]) if others and self.args["under"] else None
        if others and any(node.tasks.search.ready(node.now().wall_ms, under=under)):
            for waiter in others:
                waiter._sleep.cancel()  # noqa: SLF001 - of the same class

    def _accept(self, task_filter: TaskFilter) -> Callable[[WorknodeId], bool]:
        self.queue.expire()
        skipped = set(map(id_bytes, self.args["skip"]))
        node = self.context.node
        withheld = self.queue.withheld
        running = node.services.get(RunningTasks)

        def accept(task: WorknodeId) -> bool:
            if task in skipped or task in withheld or running.withholds(node, task):
                return False
            if not self._groups.accepts(node, task):
                return False
            return task_filter.accept is None or task_filter.accept(task)

        return accept

    def _on_selected(self, task: WorknodeId) -> None:
        if not self.may_ask_voters and self.context.node.replica.store.worknodes[task].is_exclusive:
            raise _NeedsVoters
        self._groups.note_selected(self.context.node, task)
        if self.loop is not None:
            self.loop.on_selected(task)

    def _on_selection(self, selection: Selection) -> None:
        if selection.tasks:
            self._selected.append(selection.tasks[0])
            self._events = None
            self._turn.close()
        elif selection.pause_s:
            self._head_start_end_s = trio.current_time() + selection.pause_s

    async def _wait(self, line: trio.StrictFIFOLock) -> None:
        """
        Sleep until this idle worker should look for a task to claim again.

        Idle workers queue for tasks in FIFO order. One wakes when it reaches the front, and from
        then on at each change event. The polling interval, the end of another node's head start
        and the request's deadline also end the sleep.
        """
        period_s = _FOLLOWER_POLL_S
        empty = self._empty_subtree()
        if self._events is not None and empty is None:
            period_s = min(_POLL_S, next_room_s(self.context.node))
        poll_s = min(trio.current_time() + period_s, self._head_start_end_s)
        self._sleep = trio.move_on_at(min(self.deadline_s, poll_s))
        with self._sleep:
            if self._events is None:
                await line.acquire()
                self._turn.callback(line.release)
                self._events = self._turn.enter_context(closing(self.context.node.subscribe()))
                if not await self._is_in_vain():
                    return
                self._sleep.deadline = min(self._sleep.deadline, trio.current_time() + _POLL_S)
                empty = self._empty_subtree()
            with self.context.services.get(NewTasks).calling(partial(self._join_creation, empty)):
                event = await self._news(self._events, empty)
            self._has_news = True
            await until_turn(self.context.node, event, self._events)
            await trio.sleep_until(self._rested_s - DEBOUNCE_S_MAX)
            self._events.skip()

    async def _news(self, events: Subscription, empty: WorknodeId | None) -> Event | Reset | None:
        """Wait for a change that may offer a task. After None, its event is still in *events*."""
        if empty is not None:
            await self.queue.empty_subtrees.until_changed(self.context.node, empty)
            events.skip(but=QUIET_EVENTS_MAX)
            return None
        while _is_only_a_step(event := await anext(events)) or await self._is_in_vain():
            continue
        return event

    async def _is_in_vain(self) -> bool:
        """Whether the backlog offers a loop nothing at all. It still searches at each poll."""
        node = self.context.node
        if self.loop is None or self.args["until_empty"]:
            return False
        await refresh_backlog(node, TimeSlices(node))
        return not node.tasks.order.offered_max(node.node_key)

    def _empty_subtree(self) -> WorknodeId | None:
        """Return this worker's subtree if that has no open task, and the worker waits for one."""
        if self._events is None or not self.args["under"] or self.args["until_empty"]:
            return None
        under = self.context.subtree(self.args["under"])
        return None if self.context.node.tasks.links.open_count(under) else under


def _is_only_a_step(event: Event | Reset) -> bool:
    """Whether *event* only reports a stored step. That is frequent, and makes no task ready."""
    return isinstance(event, Event) and event.type == "node.updated" and is_step_change(event.data)


async def _release_if_paused(context: Context, task: WorknodeId) -> bool:
    """Release a task that was paused while its claim waited for peers. Return whether it was."""
    if context.node.tasks.barrier(task, stops.OFFER, stops.Paused, stops.Braked) is None:
        return False
    await end_claim(context, ReleaseTask(task))
    return True


async def _fail_if_taken_too_often(context: Context, view: WorkView) -> bool:
    """Fail the caller's new claim if it is one takeover too many, and return whether it was."""
    task = id_bytes(view["id"])
    assert task is not None
    state = context.node.replica.store.task_state(task)
    if state.takeovers <= FREE_TAKEOVERS_MAX:
        return False
    *_, before, own = sorted(state.claims.values(), key=lambda claim: claim.attempt)
    if own is not state.holder or state.outcomes[before.at] != TAKEN_OVER:
        return False
    reason = f"{state.takeovers} times, the machine that ran this task stopped responding"
    await end_claim(context, FinishTask(task, ok=False, account=reason))
    return True


def _is_empty(context: Context, task_filter: TaskFilter) -> bool:
    backlog = context.node.tasks
    selects = Eligibility(context, task_filter).selects
    if backlog.promised or is_catching_up(context.node):
        return False
    # Look for a claimed task first. An idle job usually waits for other jobs' tasks to end, and
    # `count` below reads every open task.
    for task in filter(selects, backlog.claimed()):
        row = backlog.row(task)
        if row and row.is_task and row.is_open and not is_lease_expired(context, task):
            return False
    # Thousands of tasks may sleep for days, so do not count them at each poll.
    now_ms = context.node.now().wall_ms
    for task in filter(selects, tuple(backlog.order.sleeping())):
        if column_of(backlog.waits.obstacle(task, now_ms)) == "later":
            return False
    if any(offered(context, evolve(task_filter, includes_later=True))):
        return False
    if any(map(selects, about_to_resume(context.node))):
        return False
    counts = count(context, task_filter)
    if counts["ready"] or counts["claimed"] or counts["later"]:
        return False
    return not is_task_due(context, task_filter)


def _run_of(view: WorkView) -> RunId:
    task = id_bytes(view["id"])
    held = view["claim"]
    assert task is not None and held is not None
    return task, held["attempt"]


def _claimed(context: Context, view: WorkView) -> WorkerClaim:
    replica = context.node.replica
    task, attempt = _run_of(view)
    context.services.get(RunningTasks).note(context, (task, attempt), is_supervised=True)
    return {
        "task": view,
        "empty": False,
        "releases": release_count(replica, task),
        "exclusive": replica.store.worknodes[task].is_exclusive,
        "group": group_view(context.node, task),
    }


async def held_claim(context: Context, *, besides: WorknodeId | None = None) -> WorkerClaim | None:
    """
    Return a task that the calling worker has already claimed, if any.

    This happens when the response to its earlier request was lost. That request may have ended
    before a majority had stored the claim. So wait for the majority now, and release the claim if
    that fails.
    """
    node = context.node
    caller = Caller.of(context)
    node.tasks.refresh()
    if caller.session not in node.tasks.claims.sessions(caller.author):
        return None
    for task, claim in node.tasks.claims_of(caller.author).items():
        if task == besides or is_stub(node.replica.store, task):
            continue
        if claim.session == caller.session and not is_called_off(node, task):
            return await _if_stored(context, task, claim.attempt)
    return None


async def _if_stored(context: Context, task: WorknodeId, attempt: int) -> WorkerClaim | None:
    is_stored = await is_claim_stored(context.node, task)
    if not holds_attempt(context, task, attempt):
        return None
    if is_stored:
        return _claimed(context, work_view(context, task))
    await context.submit([ReleaseTask(task)])
    return None


def _note_filter(context: Context, args: WorkerClaimArgs) -> None:
    takers.note_request(context, args)
    if args["trust"]:
        context.services.add(LocalTrust(tuple(args["trust"])))


async def claim(context: Context, args: WorkerClaimArgs) -> WorkerClaim:
    await refresh_backlog(context.node, TimeSlices(context.node))
    await context.node.settled()
    _note_filter(context, args)
    await note_worker(context, args["under"], VALIDATE if args["checks"] else args["skills"])
    if (held := await held_claim(context)) is not None:
        return held
    queue = context.services.get(WorkerQueue)
    tasks, is_empty = await _Waiter(context, args, queue, _deadline_s(context, args)).run()
    return _claimed(context, tasks[0]) if tasks else {"task": None, "empty": is_empty}


def _deadline_s(context: Context, args: WorkerClaimArgs) -> float:
    may_wait = context.has_listener and context.is_running
    return trio.current_time() + (args["seconds"] if may_wait else 0)


async def claim_several(context: Context, args: WorkerClaimArgs, most: int, loop: Loop) -> Claimed:
    """Wait in line for one task, and claim up to *most* for a loop of the SDK."""
    queue = context.services.get(WorkerQueue)
    deadline_s = _deadline_s(context, args)
    waiter = _Waiter(context, args, queue, deadline_s, most=min(most, _CLAIMED_MAX), loop=loop)
    claimed, is_empty = await waiter.run()
    return Claimed(_noted_as_running(context, claimed), is_empty)


async def claim_several_at_once(
    context: Context, args: WorkerClaimArgs, most: int, loop: Loop
) -> list[WorkView]:
    """Like `claim_at_once`, for a loop of the SDK, which asks again if it gets nothing."""
    waiter = _Waiter(
        context,
        args,
        context.services.get(WorkerQueue),
        trio.current_time(),
        may_ask_voters=False,
        most=min(most, _CLAIMED_MAX),
        loop=loop,
        keeps_looking=True,
    )
    note_alive(context.node, loop.registration)
    with provisional.readings(), suppress(_NeedsVoters, CatchingUp):
        return _noted_as_running(context, await waiter.claim(waiter.task_filter()))
    return []


def _noted_as_running(context: Context, claimed: list[WorkView]) -> list[WorkView]:
    # A claim may have ended while another of the list was waiting.
    tasks = [view for view in claimed if holds_attempt(context, *_run_of(view))]
    for view in tasks:
        context.services.get(RunningTasks).note(context, _run_of(view), is_supervised=False)
    return tasks


async def claim_at_once(context: Context, args: WorkerClaimArgs) -> WorkerClaim | None:
    """Claim the best task, unless there is none, or peers would have to be awaited."""
    _note_filter(context, args)
    queue = context.services.get(WorkerQueue)
    waiter = _Waiter(context, args, queue, trio.current_time(), may_ask_voters=False)
    try:
        tasks = await waiter.claim(TaskFilter.of(args))
    except _NeedsVoters, CatchingUp:
        return None
    return _claimed(context, tasks[0]) if tasks else None


async def recall(context: Context, _: WorkerRecallArgs) -> Recalled:
    waiters = context.services.get(WorkerQueue).waiters
    own = [waiter for waiter in waiters if waiter.context.process == context.process]
    for waiter in own:
        waiter.recall()
    return {"recalled": len(own)}
