"""
The lander: it gives turns at the queue's deliveries to its jobs, and watches a failing target.

A lander can die at any step without harm, because the target itself records what has landed: each
turn first looks for the task's trailer there. `mesh.worker.queue` has the decisions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from attrs import Factory, define, field

from mesh.core.backoff import Backoff
from mesh.core.errors import Conflict, MeshError
from mesh.worker.git.branches.leftovers import LANDING_LOCK
from mesh.worker.git.branches.trailers import find_landing
from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Busy, Repository
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.landing import waits
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.predictions import Predictions
from mesh.worker.landing.protection import Held
from mesh.worker.landing.push import Direct
from mesh.worker.landing.route import Route
from mesh.worker.landing.target import TargetBranch, TargetJudge
from mesh.worker.landing.turn_runner import NotPublished, PrerequisitePending, TurnRunner
from mesh.worker.landing.watch import HEAD, Page, QueueWatch
from mesh.worker.machine import MachineTrouble
from mesh.worker.obstacles import as_mesh_error
from mesh.worker.pool import Pool
from mesh.worker.protocols import Client
from mesh.worker.queue.schedule import LASTING_RETRY_S_MAX, Blame, Entry, TargetFails, Trouble
from mesh.worker.shell import Shell, command_of

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery

#: How often a busy lander does its upkeep, and looks whether a blocked delivery is due.
POLL_S: Final = 1.0
#: How often a target that failed is fetched, to see whether it has moved.
WATCH_S: Final = 10.0
#: How often stopped deliveries are looked for on the target.
STOPPED_S: Final = 60.0
#: The key of the turn that checks the target alone.
_RECHECK: Final = ""
#: The codes that the node shows when nobody has recorded an obstacle.
_UNEXPLAINED: Final = frozenset({"checking", "queued", "no_lander", "stalled"})


@define
class Lander:
    """
    Lands deliveries on one target.

    Attributes:
        open_merger: Returns the worktree of the job with this number.
        counts: Turns by outcome: landed, unchanged, proposed or returned.
        turns: How many it has begun, whatever became of them.
        delivered_checks: The workers' checks that it has met in the queue.
    """

    target: TargetBranch
    shell: Shell
    open_merger: Callable[[int], Merger]
    check: str | None = None
    jobs: int = 1
    counts: Counter[str] = field(factory=Counter)
    route: Route = field(factory=Direct)
    setup: str | None = None
    delivered_checks: frozenset[str | None] = field(default=frozenset(), init=False)
    turns: int = field(default=0, init=False)
    watch: QueueWatch = field(
        init=False, default=Factory(lambda self: QueueWatch(self.shell.clock), takes_self=True)
    )
    _watch_at_s: float | None = None
    #: The checks of a failing target that could not be made.
    _rechecks: Backoff = field(factory=Backoff)
    _stopped_at_s: float = 0.0
    _doubted: set[str] = field(factory=set)

    @property
    def remote(self) -> Remote:
        return self.target.remote

    @property
    def repository(self) -> Repository:
        return self.remote.repository

    @property
    def obstacles(self) -> dict[str, MeshError]:
        """Why queued tasks cannot land through this lander, by task id."""
        with self.target.lock:
            return self.target.schedule.obstacles

    def count(self, outcome: str) -> None:
        with self.target.lock:
            self.counts[outcome] += 1

    def queue(self, client: Client, limit: int | None = None) -> list[QueuedDelivery]:
        """Return the claimed deliveries, and all the others or at least *limit* of them."""
        return self._read(client, limit).rows

    def head(self, client: Client) -> list[QueuedDelivery]:
        """Return the front of the queue; all of it if any delivery needs a reason for its wait."""
        is_stuck = self.target.schedule.is_paused or bool(self.obstacles)
        return self.queue(client, None if is_stuck else HEAD)

    def _read(self, client: Client, limit: int | None) -> Page:
        page = self.watch.queue(client, self.target.selection, limit)
        self.delivered_checks |= {delivery.get("check") for delivery in page.rows}
        with self.target.lock:
            self.target.schedule.observe(list(map(_entry, page.rows)), is_whole=page.is_whole)
        return page

    def has_turn(self, client: Client) -> bool:
        """Return whether a delivery could get a turn now."""
        return self._next(client, {}, set()) is not None

    def land_all(
        self, client: Client, upkeep: Callable[[], object] = lambda: None
    ) -> list[QueuedDelivery]:
        """
        Take turns until no delivery can advance; return the `head` of those that remain.

        *upkeep* is called between turns and during long ones. Nothing is done while another process
        lands in this clone. Trouble of this machine becomes the wait of every delivery, and is
        raised only if there is none.
        """

        def between_turns() -> None:
            upkeep()
            self.route.poll(client)

        try:
            if not self.route.poll(client):
                return self.head(client)
            queue = self._take_turns(client, between_turns)
        except (OSError, GitError, MachineTrouble) as error:
            if not (queue := self.queue(client)):
                raise
            self._block_all(client, queue, as_mesh_error(error))
        else:
            self._explain(client, queue)
        return queue

    def _take_turns(self, client: Client, upkeep: Callable[[], None]) -> list[QueuedDelivery]:
        if self.shell.clock.now() >= self._stopped_at_s:
            self._stopped_at_s = self.shell.clock.now() + STOPPED_S
            with suppress(MeshError):
                self._accept_stopped(client)
        recheck = self._due_recheck(client)
        if recheck is None and not self.has_turn(client):
            return self.head(client)
        with suppress(Busy), self.repository.lock(LANDING_LOCK, wait=False), ExitStack() as stack:
            mergers = [stack.enter_context(closing(self.open_merger(n))) for n in range(self.jobs)]
            pool = stack.enter_context(closing(Pool(self.shell.clock, self.watch.notify)))
            self._dispatch(client, pool, mergers[::-1], recheck, upkeep)
        return self.head(client)

    def _accept_stopped(self, client: Client) -> None:
        """Record the pushes of landers that died, if their tasks have since left the queue."""
        stopped = client.call("landing_queue", {**self.target.selection, "stopped": True})
        tip = self.remote.fetch(client) if stopped else ""
        branch = self.remote.branch
        for delivery in stopped:
            found = find_landing(self.repository, tip, delivery["key"])
            if found is None or found[0] not in delivery["receipts"] or delivery["is_held"]:
                continue
            (commit, merged), task = found, delivery["id"]
            with suppress(MeshError):
                self.remote.clean_up(task, commit, delivered=merged)
                landing = {"branch": branch, "commit": commit, "merged": merged}
                client.call("landing_accept", {"node": task, **landing})
                self.count("landed")
                self.watch.forget()
                client.echo(
                    f"landed {delivery['short']}  {delivery['title'][:50]}  ({commit[:12]} was "
                    f"pushed to {branch} although the task is stopped)"
                )

    def _dispatch(
        self,
        client: Client,
        pool: Pool,
        idle: list[Merger],
        recheck: str | None,
        upkeep: Callable[[], object],
    ) -> None:
        active: dict[str, tuple[Future[bool], Merger]] = {}
        tried: set[str] = set()
        clock = self.shell.clock
        predictions = Predictions(self.remote, self.shell.clock)
        upkeep_at_s = clock.now() + POLL_S
        while True:
            change = self.watch.next_change
            ended = [task for task, (future, _) in active.items() if future.done()]
            for task in ended:
                future, merger = active.pop(task)
                idle.append(merger)
                self.watch.forget()
                if future.result():
                    tried.clear()
            if ended or clock.now() >= upkeep_at_s:
                upkeep()
                upkeep_at_s = clock.now() + POLL_S
            if recheck is not None and not active:
                judge = TargetJudge(self.target, idle.pop(), client)
                active[_RECHECK] = pool.submit(partial(self._recheck, judge, recheck)), judge.merger
                recheck = None
            if idle and _RECHECK not in active and (delivery := self._next(client, active, tried)):
                judge = TargetJudge(self.target, idle.pop(), client)
                future = pool.submit(partial(self._try, judge, delivery, predictions))
                active[delivery["id"]] = future, judge.merger
                tried.add(delivery["id"])
                self.turns += 1
            if not active:
                return
            change.wait(POLL_S)

    def _next(
        self, client: Client, active: Collection[str], tried: set[str]
    ) -> QueuedDelivery | None:
        """Choose the delivery for a further turn, and read no more of the queue than that takes."""
        limit = HEAD
        schedule = self.target.schedule
        while not self.shell.stopping.is_set():
            page = self._read(client, limit)
            # One at a time, so that each turn finds the claims of those ahead of it.
            if any(d["id"] in active and d["lander"] is None for d in page.rows):
                break
            with self.target.lock:
                entries = list(map(_entry, page.rows))
                if not schedule.has_room(entries, active):
                    break
                entry = schedule.next(entries, active, tried, self.shell.clock.now())
            # A turn that has yet to claim its delivery may be further down.
            is_seen = page.is_whole or {d["id"] for d in page.rows}.issuperset(active)
            if page.is_whole or (entry is not None and is_seen):
                return None if entry is None else page.rows[entries.index(entry)]
            limit *= HEAD
        return None

    def _try(self, judge: TargetJudge, delivery: QueuedDelivery, predictions: Predictions) -> bool:
        """Take a turn; return whether the delivery has left the queue."""
        try:
            destination = self.route.destination(judge, delivery)
            outcome = TurnRunner(judge, delivery, destination, self.watch, predictions).run()
        except Held:
            waits.report(judge.client, delivery["id"], None)
        except (MeshError, OSError) as caught:
            error = as_mesh_error(caught)
            predictions.clear()
            # A conflict means that another lander has it, or that the task has changed.
            if error.code != Conflict.code:
                self._block(judge.client, delivery, error)
        else:
            self.count(outcome)
            return True
        return False

    # -- waits ----------------------------------------------------------------------------------

    def _block(self, client: Client, delivery: QueuedDelivery, error: MeshError) -> None:
        """Put off the next turn at *delivery*, and report why."""
        if self.shell.stopping.is_set():
            return
        last = self.obstacles.get(delivery["id"])
        with self.target.lock:
            self.target.schedule.block(_entry(delivery), error, self.shell.clock.now())
        if last is None or last.code != error.code:
            client.echo(waits.line(delivery["short"], error))
        # The worker that could not publish the commit knows better why.
        is_others = _shown(delivery) not in {*_UNEXPLAINED, last and last.code}
        if not (isinstance(error, NotPublished) and is_others):
            waits.report(client, delivery["id"], error)
            self.watch.forget()

    def _block_all(self, client: Client, queue: list[QueuedDelivery], error: MeshError) -> None:
        for delivery in queue:
            if not delivery["is_held"]:
                self._block(client, delivery, error)

    def _explain(self, client: Client, queue: list[QueuedDelivery]) -> None:
        """Give a true reason to each delivery that gets no turn now."""
        obstacles = self.obstacles
        queued = {delivery["id"] for delivery in queue}
        pause = None
        if self.target.schedule.is_paused:
            pause = self.target.trouble_error(command_of(self.check) or "")
        for delivery in queue:
            error = obstacles.get(delivery["id"])
            if delivery["is_held"]:
                continue
            if error is None:
                if pause is not None:
                    self._block(client, delivery, pause)
            elif not queued.issuperset(delivery["after"]):
                # No turn will find out whether the earlier obstacle is gone.
                if not isinstance(error, PrerequisitePending):
                    self._block(client, delivery, PrerequisitePending())
            elif _shown(delivery) in _UNEXPLAINED and self._still_holds(client, error):
                # Another lander has ended the wait, and then stopped.
                waits.report(client, delivery["id"], error)

    def _still_holds(self, client: Client, error: MeshError) -> bool:
        """Return False if another lander has found that the target passes again."""
        if not isinstance(error, TargetFails):
            return True
        return client.call("landing_target", self.target.identity)["passed_at"] is None

    # -- a target that failed -------------------------------------------------------------------

    def look_at_target_again(self) -> None:
        """Check the target at the next step if a failure is on record, as after a start."""
        self._watch_at_s = None

    def _due_recheck(self, client: Client) -> str | None:
        """Return the target's tip, if the target has failed and is to be checked again."""
        schedule = self.target.schedule
        now_s = self.shell.clock.now()
        if self.check is None or (self._watch_at_s or 0) > now_s:
            return None
        if self.shell.services:
            self._doubt_older_landers(client)
        if self._watch_at_s is None:
            # A failure that an earlier process found must not stay on record after its cause.
            state = client.call("landing_target", self.target.identity)
            if state["failing"] or state["paused"]:
                schedule.trouble = Trouble("", Blame.TARGET)
        is_watching = schedule.trouble is not None or bool(self.shell.services)
        self._watch_at_s = now_s + WATCH_S if is_watching else now_s
        with suppress(MeshError):
            if schedule.trouble is not None:
                tip = self.remote.fetch(client)
                tree = self.repository.tree_of(tip)
                return tip if schedule.must_recheck(tree, now_s) else None
        return None

    def _doubt_older_landers(self, client: Client) -> None:
        """Check each commit that has failed without its services. A pass cancels the repair."""
        state = client.call("landing_target", self.target.identity)
        schedule = self.target.schedule
        findings = filter(None, (state["failing"], *state["paused"]))
        doubted = {f["commit"] for f in findings if f.get("has_services", True) is None}
        if doubted - self._doubted and schedule.trouble is None:
            schedule.trouble = Trouble("", Blame.TARGET)
        self._doubted = doubted

    def _recheck(self, judge: TargetJudge, tip: str) -> bool:
        try:
            run = judge.judge(tip)
            judge.record(tip, run if run.has_failed else None)
        except (MeshError, OSError) as error:
            # Nothing was learnt about the target, and every turn would meet the same obstacle.
            self._rechecks.pause(self.shell.clock.now(), WATCH_S, LASTING_RETRY_S_MAX)
            self._watch_at_s = self._rechecks.due_s
            self._block_all(judge.client, self.queue(judge.client), as_mesh_error(error))
        else:
            self._rechecks = Backoff()
            if not run.has_failed:
                judge.client.echo(f"{self.remote.branch} passes the check")
        return False


def _shown(delivery: QueuedDelivery) -> str:
    return delivery["wait"]["code"] if delivery["wait"] else "queued"


def _entry(delivery: QueuedDelivery) -> Entry:
    return Entry(delivery["id"], delivery["commit"], delivery["is_held"], tuple(delivery["after"]))
