"""
The lander: it gives turns at the queue's deliveries to its jobs, and watches a failing target.

A lander can die at any step without harm, because the target itself records what has landed: each
turn first looks for the task's trailer there. `mesh.worker.queue` has the decisions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from attrs import define, field

from mesh.core.errors import Conflict, LocalError, MeshError
from mesh.worker.git.remote import Remote
from mesh.worker.git.repository import Busy, Repository
from mesh.worker.git.trailers import find_landing
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.target import (
    LanderPaused,
    TargetBranch,
    TargetFails,
    TargetJudge,
    command_of,
)
from mesh.worker.landing.turn_runner import NotPublished, PrerequisitePending, TurnRunner
from mesh.worker.pool import Pool
from mesh.worker.protocols import Client
from mesh.worker.queue.schedule import LANDER_PAUSED, TARGET_FAILING, Blame, Entry, Trouble
from mesh.worker.shell import Shell, mask

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery

#: How often a busy lander looks for further deliveries.
POLL_S: Final = 1.0
#: How often a target that failed is fetched, to see whether it has moved.
WATCH_S: Final = 10.0
#: How often stopped deliveries are looked for on the target.
STOPPED_S: Final = 60.0
#: The key of the turn that checks the target alone.
_RECHECK: Final = ""
_CODES: Final[dict[type[MeshError], str]] = {
    TargetFails: TARGET_FAILING,
    LanderPaused: LANDER_PAUSED,
    NotPublished: "not_published",
    PrerequisitePending: "prerequisite",
}


@define
class Lander:
    """
    Lands deliveries on one target.

    Attributes:
        open_merger: Returns the worktree of the job with this number.
        counts: Turns by outcome: landed, unchanged or returned.
        obstacles: Why queued tasks cannot land through this lander, by task id.
    """

    target: TargetBranch
    shell: Shell
    open_merger: Callable[[int], Merger]
    check: str | None = None
    jobs: int = 1
    counts: Counter[str] = field(factory=Counter)
    obstacles: dict[str, MeshError] = field(factory=dict)
    #: Delivered commits that have landed without a trace in the target's history.
    merged_elsewhere: frozenset[str] = frozenset()
    _watch_at_s: float | None = None
    _stopped_at_s: float = 0.0

    @property
    def remote(self) -> Remote:
        return self.target.remote

    @property
    def repository(self) -> Repository:
        return self.remote.repository

    @property
    def is_expecting(self) -> bool:
        """Whether something outside the queue is running, after which there may be work."""
        return False

    def queue(self, client: Client) -> list[QueuedDelivery]:
        queue = client.call("landing_queue", self.target.selection)
        with self.target.lock:
            self.target.schedule.observe(list(map(_entry, queue)))
            blocked = self.target.schedule.blocked
            self.obstacles = {task: e for task, e in self.obstacles.items() if task in blocked}
        return queue

    def land_all(
        self, client: Client, upkeep: Callable[[], object] = lambda: None
    ) -> list[QueuedDelivery]:
        """
        Take turns until no delivery can advance; return those that remain.

        *upkeep* is called between turns and during long ones. Nothing is done while another process
        lands in this clone.
        """
        if self.shell.clock.now() >= self._stopped_at_s:
            self._stopped_at_s = self.shell.clock.now() + STOPPED_S
            with suppress(MeshError):
                self._accept_stopped(client)
        queue, recheck = self.queue(client), self._due_recheck(client)
        if recheck is not None or self._next(queue, {}, set()) is not None:
            with suppress(Busy), self.repository.lock("landing", wait=False):
                mergers = [self.open_merger(job) for job in range(self.jobs)]
                try:
                    with closing(Pool(self.shell.clock)) as pool:
                        self._dispatch(client, pool, mergers[::-1], recheck, upkeep)
                finally:
                    for merger in mergers:
                        merger.close()
            queue = self.queue(client)
        if self.target.schedule.is_paused:
            self._explain_pause(client, queue)
        return queue

    def _accept_stopped(self, client: Client) -> None:
        """Record the pushes of landers that died, if their tasks have since left the queue."""
        stopped = client.call("landing_queue", {**self.target.selection, "stopped": True})
        tip, branch = self.remote.fetch(client) if stopped else "", self.remote.branch
        for delivery in stopped:
            found = find_landing(self.repository, tip, delivery["key"])
            if found is None or found[0] not in delivery["receipts"] or delivery["is_held"]:
                continue
            (commit, merged), task = found, delivery["id"]
            with suppress(MeshError):
                self.remote.clean_up(task, commit, delivered=merged)
                landing = {"branch": branch, "commit": commit, "merged": merged}
                client.call("landing_accept", {"node": task, **landing})
                self.counts["landed"] += 1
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
        while True:
            if recheck is not None and not active:
                judge = TargetJudge(self.target, idle.pop(), client)
                active[_RECHECK] = pool.submit(partial(self._recheck, judge, recheck)), judge.merger
                recheck = None
            queue = self.queue(client) if idle and _RECHECK not in active else []
            # One at a time, so that each turn finds the claims of those ahead of it.
            is_claiming = any(d["id"] in active and d["lander"] is None for d in queue)
            if not is_claiming and (delivery := self._next(queue, active, tried)) is not None:
                judge = TargetJudge(self.target, idle.pop(), client)
                future = pool.submit(partial(self._try, judge, delivery))
                active[delivery["id"]] = future, judge.merger
                tried.add(delivery["id"])
                is_claiming = True
            if not active:
                return
            timeout_s = POLL_S / 10 if is_claiming and idle else POLL_S
            pool.wait(timeout_s)
            for task in [task for task, (future, _) in active.items() if future.done()]:
                future, merger = active.pop(task)
                idle.append(merger)
                if future.result():
                    tried.clear()
            upkeep()

    def _next(
        self, queue: list[QueuedDelivery], active: Collection[str], tried: set[str]
    ) -> QueuedDelivery | None:
        if self.shell.stopping.is_set():
            return None
        with self.target.lock:
            entries = list(map(_entry, queue))
            entry = self.target.schedule.next(entries, active, tried, self.shell.clock.now())
        return None if entry is None else queue[entries.index(entry)]

    def _take_turn(self, judge: TargetJudge, delivery: QueuedDelivery) -> str:
        return TurnRunner(judge, delivery).run()

    def _try(self, judge: TargetJudge, delivery: QueuedDelivery) -> bool:
        """Take a turn; return whether the delivery has left the queue."""
        try:
            outcome = self._take_turn(judge, delivery)
        except OSError as error:
            failure = LocalError(f"the lander failed: {error}", hint="check its machine's disk")
            self._block(judge.client, delivery, failure)
        except MeshError as error:
            # A conflict means that another lander has it, or that the task has changed.
            if error.code != Conflict.code and not self.shell.stopping.is_set():
                self._block(judge.client, delivery, error)
        else:
            with self.target.lock:
                self.counts[outcome] += 1
            return True
        return False

    def _block(self, client: Client, delivery: QueuedDelivery, error: MeshError) -> None:
        task, code = delivery["id"], _CODES.get(type(error), error.code)
        with self.target.lock:
            now_s, is_lasting = self.shell.clock.now(), not error.retryable
            self.target.schedule.block(_entry(delivery), code, now_s, is_lasting=is_lasting)
            last, self.obstacles[task] = self.obstacles.get(task), error
        is_new = last is None or (type(last), last.code) != (type(error), error.code)
        if is_new:
            hint = f" — {error.hint}" if error.hint else ""
            client.echo(f"waiting {delivery['short']}  {error.message}{hint}")
        # The worker that could not publish the commit knows better why.
        recorded = delivery["wait"] and delivery["wait"]["code"]
        is_unexplained = recorded in {"checking", "queued", "no_lander"}
        if is_unexplained or (
            (code == TARGET_FAILING or is_new) and not isinstance(error, NotPublished)
        ):
            reason = {"message": mask(error.message)[:1_900], "hint": mask(error.hint)[:900]}
            with suppress(MeshError):
                arguments = {"node": task, "code": code, "needs_person": not error.retryable}
                client.call("landing_wait", {**arguments, **reason})

    # -- a target that failed -------------------------------------------------------------------

    def _due_recheck(self, client: Client) -> str | None:
        """Return the target's tip, if the target has failed and is to be checked again."""
        schedule, now_s = self.target.schedule, self.shell.clock.now()
        if self.check is None or (self._watch_at_s or 0) > now_s:
            return None
        if self._watch_at_s is None:
            # A failure that an earlier process found must not stay on record after its cause.
            state = client.call("landing_target", self.target.identity)
            if state["failing"] or state["paused"]:
                schedule.trouble = Trouble("", Blame.TARGET, 0, 0)
        self._watch_at_s = now_s if schedule.trouble is None else now_s + WATCH_S
        with suppress(MeshError):
            if schedule.trouble is not None:
                tip = self.remote.fetch(client)
                tree = self.repository.git("rev-parse", f"{tip}^{{tree}}")
                return tip if schedule.must_recheck(tree, now_s) else None
        return None

    def _recheck(self, judge: TargetJudge, tip: str) -> bool:
        with suppress(MeshError):
            run = judge.judge(tip)
            judge.record(tip, run if run.has_failed else None)
            if not run.has_failed:
                judge.client.echo(f"{self.remote.branch} passes the check")
        return False

    def _explain_pause(self, client: Client, queue: list[QueuedDelivery]) -> None:
        error = self.target.trouble_error(command_of(self.check) or "")
        for delivery in queue:
            if (
                error is not None
                and not delivery["is_held"]
                and delivery["id"] not in self.obstacles
            ):
                self._block(client, delivery, error)


def _entry(delivery: QueuedDelivery) -> Entry:
    return Entry(delivery["id"], delivery["commit"], delivery["is_held"], tuple(delivery["after"]))
