"""The lander: it merges, checks and pushes the commits of approved tasks, one at a time."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, assert_never

from attrs import define, field

from mesh.core.errors import Conflict, MeshError, Precondition, Unavailable
from mesh.worker.git import evidence
from mesh.worker.git.merge import Merged, Merger, Rejected, Unchanged, find_landing, merge_message
from mesh.worker.git.remote import Remote
from mesh.worker.git.repository import Busy, Repository
from mesh.worker.protocols import Client
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery

#: Lost push races after which a delivery goes back into the queue. They cost the task no attempt.
RACES_MAX: Final = 8
#: The pause before another try at a delivery that could not be landed, and its limit as it doubles.
RETRY_S: Final = 2.0
RETRY_S_MAX: Final = 60.0


@define
class _Obstacle:
    error: MeshError
    pause_s: float
    retry_at_s: float


@define
class Lander:
    """
    Merges the commits of finished tasks into one target branch, checks and pushes them.

    Attributes:
        selection: Arguments of the `landing_queue` operation that select the tasks to merge.
        counts: Tasks by outcome: landed (merged), unchanged, or returned for rework.
    """

    remote: Remote
    merger: Merger
    selection: Mapping[str, Any]
    counts: Counter[str] = field(factory=Counter)
    _obstacles: dict[str, _Obstacle] = field(factory=dict)

    @property
    def repository(self) -> Repository:
        return self.merger.worktree.repository

    @property
    def obstacles(self) -> dict[str, MeshError]:
        """The errors that keep queued tasks from being merged by this process, by task id."""
        return {task: obstacle.error for task, obstacle in self._obstacles.items()}

    def queue(self, client: Client) -> list[QueuedDelivery]:
        queue = client.call("landing_queue", self.selection)
        waiting = {delivery["id"] for delivery in queue}
        self._obstacles = {
            task: obstacle for task, obstacle in self._obstacles.items() if task in waiting
        }
        return queue

    def land_all(self, client: Client) -> list[QueuedDelivery]:
        """
        Try once to merge each task in the merge queue; return the tasks that remain.

        Does nothing while another process is merging in this clone.
        """
        queue, tried = self.queue(client), set[str]()
        if self._next(queue, tried) is None:
            return queue
        with suppress(Busy), self.repository.lock("landing", wait=False):
            try:
                while (delivery := self._next(queue, tried)) is not None:
                    tried.add(delivery["id"])
                    self._try(client, delivery)
                    queue = self.queue(client)
            finally:
                if self.merger.worktree.folder.exists():
                    self.merger.worktree.remove()
        return queue

    def _next(self, queue: list[QueuedDelivery], tried: set[str]) -> QueuedDelivery | None:
        # Of two concurrent merges only one can be pushed, so the other's check would be wasted.
        if self.merger.shell.stopping.is_set() or any(delivery["is_held"] for delivery in queue):
            return None
        due = (
            delivery
            for delivery in queue
            if delivery["id"] not in tried and self._is_due(delivery["id"])
        )
        return next(due, None)

    def _is_due(self, task: str) -> bool:
        return task not in self._obstacles or self._obstacles[task].retry_at_s <= time.monotonic()

    def _try(self, client: Client, delivery: QueuedDelivery) -> None:
        task = delivery["id"]
        try:
            self._land(client, delivery)
        except MeshError as error:
            if error.code == Conflict.code:
                return  # Another lander has it, or the task has changed since the queue was read.
            last = self._obstacles.get(task)
            pause_s = RETRY_S if last is None else min(RETRY_S_MAX, 2 * last.pause_s)
            self._obstacles[task] = _Obstacle(error, pause_s, time.monotonic() + pause_s)
            if last is None or last.error.code != error.code:
                hint = f" — {error.hint}" if error.hint else ""
                client.echo(f"waiting {delivery['short']}  {error.message}{hint}")
                if not error.retryable:
                    # Only a person can remove this obstacle, and may not be watching the output.
                    text = mask(f"Waiting to land: {error.message}{hint}")
                    with suppress(MeshError):
                        client.call("comment", {"node": task, "text": text})

    def _land(self, client: Client, delivery: QueuedDelivery) -> None:
        task, commit = delivery["id"], delivery["commit"]
        if delivery["needs_check"] and self.merger.check is None:
            raise Precondition(
                "the task must pass a check before it is merged, but this command has none",
                hint="pass --check COMMAND",
            )
        tip = self.remote.fetch(client)
        landed = find_landing(self.repository, tip, delivery["key"])
        if landed is None and commit is not None and not self.remote.obtain(client, task, commit):
            raise Unavailable(
                f"commit {commit[:12]} has not been pushed yet by {delivery['by']}",
                hint=(
                    "it is merged when that machine is back online; or run `mesh land` in that "
                    "machine's clone"
                ),
            )
        client.call("landing_claim", {"node": task, "commit": commit})
        try:
            for _ in range(RACES_MAX):
                if landed is not None:
                    self._accept(client, delivery, *landed)
                    return
                if self._merge_and_push(client, delivery, tip):
                    return
                tip = self.remote.fetch(client)
                landed = find_landing(self.repository, tip, delivery["key"])
            raise Unavailable(  # noqa: TRY301
                f"the branch {self.remote.branch} changed during each of {RACES_MAX} attempts to "
                "merge into it"
            )
        except BaseException:
            with suppress(MeshError):
                client.call("landing_release", {"node": task})
            raise

    def _merge_and_push(self, client: Client, delivery: QueuedDelivery, tip: str) -> bool:
        """
        Merge a task's commit onto *tip*, the target branch's head, then check and push it.

        A conflict or a failed check returns the task for rework. Returns False if someone else
        pushed first, so that the merge must be repeated.
        """
        task, commit = delivery["id"], delivery["commit"]
        if commit is None:
            self._reject(client, delivery, "it was submitted without a commit")
            return True
        result = self.merger.merge(tip, commit, merge_message(delivery["title"], delivery["key"]))
        if not isinstance(result, Unchanged) and result.check is not None:
            evidence.attach_check(self.repository, client, task, commit, result.check)
        match result:
            case Unchanged():
                self._accept(client, delivery, tip, None)
            case Rejected():
                self._reject(client, delivery, result.reason)
            case Merged():
                # The task may have been cancelled or delivered again during a long check.
                client.call("landing_claim", {"node": task, "commit": commit})
                if not self.remote.push(client, result.commit, onto=tip):
                    return False
                self._accept(client, delivery, result.commit, commit)
            case _:
                assert_never(result)
        return True

    def _accept(
        self, client: Client, delivery: QueuedDelivery, tip: str, merged: str | None
    ) -> None:
        """
        Record that the target branch contains a task's work at commit *tip*, completing the task.

        The task's branches on the git server are deleted first, so that a crash cannot leave them
        behind.
        """
        branch = self.remote.branch
        self.remote.clean_up(delivery["id"], tip)
        arguments = {"node": delivery["id"], "branch": branch, "commit": tip, "merged": merged}
        client.call("landing_accept", arguments)
        self.counts["unchanged" if merged is None else "landed"] += 1
        if merged is None:
            client.echo(f"✓ no changes {_named(delivery)}  (nothing to merge into {branch})")
        else:
            client.echo(f"✓ landed {_named(delivery)}  ({tip[:12]} on {branch})")

    def _reject(self, client: Client, delivery: QueuedDelivery, reason: str) -> None:
        client.call(
            "landing_reject",
            {"node": delivery["id"], "commit": delivery["commit"], "reason": reason},
        )
        self.counts["returned"] += 1
        client.echo(f"returned {_named(delivery)}  {reason.splitlines()[0].rstrip(':')}")


def _named(delivery: QueuedDelivery) -> str:
    return f"{delivery['short']}  {delivery['title'][:50]}"
